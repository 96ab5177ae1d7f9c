package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ramhq/ram/reconcile/state"
)

// CheckSet runs one Check for each name in a list that may change, such as that of the repositories. A Check that hangs
// does not delay the others. A CheckSet is a Worker, and is safe for concurrent use.
type CheckSet[S comparable, T any] struct {
	names   func() []string
	config  func(name string) CheckConfig[S, T]
	members atomic.Pointer[[]setMember[S, T]] // in the order of the names
}

type setMember[S comparable, T any] struct {
	name  string
	check *Check[S, T]
	stop  context.CancelFunc
}

// NewCheckSet returns a CheckSet that has no checks until Run runs. names is called every second, so it must be cheap.
// config is called once for each new name. The result for a name is discarded when the name leaves the list.
func NewCheckSet[S comparable, T any](names func() []string, config func(name string) CheckConfig[S, T]) *CheckSet[S, T] {
	s := &CheckSet[S, T]{names: names, config: config}
	s.members.Store(new([]setMember[S, T]))
	return s
}

// Run implements Worker. Every second, it starts a Check for each new name, and stops those whose names have left the
// list. It returns nil when ctx is done and all checks have returned.
func (s *CheckSet[S, T]) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		names := s.names()
		var members []setMember[S, T]
		for _, name := range names {
			member, exists := s.member(name)
			if !exists {
				checkCtx, stop := context.WithCancel(ctx)
				member = setMember[S, T]{name, NewCheck(s.config(name)), stop}
				running.Go(func() { _ = member.check.Run(checkCtx) }) // a Check returns no error
			}
			members = append(members, member)
		}
		for _, previous := range *s.members.Swap(&members) {
			if !slices.Contains(names, previous.name) {
				previous.stop()
			}
		}
		if !Tick(ctx, checkTick) {
			return nil
		}
	}
}

func (s *CheckSet[S, T]) member(name string) (_ setMember[S, T], exists bool) {
	for _, member := range *s.members.Load() {
		if member.name == name {
			return member, true
		}
	}
	return setMember[S, T]{}, false
}

// Latest returns the latest result for a name, or the zero value if the name has no Check.
func (s *CheckSet[S, T]) Latest(name string) Result[S, T] {
	member, exists := s.member(name)
	if !exists {
		return Result[S, T]{}
	}
	return member.check.Latest()
}

// AddToReport implements Worker. It adds the results in the order of the names.
func (s *CheckSet[S, T]) AddToReport(r *state.Report) {
	for _, member := range *s.members.Load() {
		member.check.AddToReport(r)
	}
}
