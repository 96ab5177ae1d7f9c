package local

import (
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// Tick returns true at the next multiple of interval, or false if ctx is done first. It waits for at most
// interval, even if the clock is set. Permanent polls use it so that they share their wakeups, which cost more CPU time
// than their work.
func Tick(ctx context.Context, interval time.Duration) bool {
	return clock.Sleep(ctx, untilTick(interval))
}

// untilTick returns the time until the next multiple of interval.
func untilTick(interval time.Duration) time.Duration {
	now := time.Now()
	return interval - now.Sub(now.Truncate(interval))
}

// AwaitChange returns true after the next observation, the next change of the cluster state, or the next full second,
// whichever is first. It returns false if ctx is done. A loop whose inputs are in memory thus reacts at once, and causes
// no wakeup of its own on an idle host. A change just before the call is noticed within the second.
func (env *Environment) AwaitChange(ctx context.Context, latest *Latest) bool {
	var recordChanged <-chan struct{}
	if env.RecordChanged != nil {
		recordChanged = env.RecordChanged()
	}
	select {
	case <-ctx.Done():
	case <-recordChanged:
	case <-latest.nextChange():
	case <-time.After(untilTick(time.Second)):
	}
	return ctx.Err() == nil
}

// RunTasks calls current after each Environment.AwaitChange, and calls run in another goroutine each time that the result
// changes to a nonzero task. The context of run is canceled at the next change, and two calls of run never overlap.
// RunTasks returns when ctx is done and run has returned.
func RunTasks[T comparable](
	ctx context.Context, env Environment, latest *Latest, current func() T, run func(context.Context, T),
) {
	var none T
	for ctx.Err() == nil {
		task := current()
		taskCtx, cancel := context.WithCancel(ctx)
		var running sync.WaitGroup
		if task != none {
			running.Go(func() { run(taskCtx, task) })
		}
		for env.AwaitChange(ctx, latest) && current() == task {
		}
		cancel()
		running.Wait()
	}
}
