package specwatch

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fsnotify/fsnotify"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// formed is the record of a cluster without a spec. It never changes.
type formed struct{}

func (formed) Record() *state.Record    { return &state.Record{Format: state.RecordFormat} }
func (formed) Changed() <-chan struct{} { return nil }

func TestSpecFileIsReadWithoutSignals(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		problems := make(chan string)
		ended := make(chan error)
		go func() {
			ended <- run(ctx, Config{
				Path: "missing.hcl", Node: "a", DataDir: dir, Store: formed{}, Logger: zerolog.Nop(),
				IsMember: func() bool { return true },
				Load: func(context.Context) (specfile.Loaded, hclspec.Diagnostics, error) {
					return specfile.Loaded{}, nil, errors.New("no such file")
				},
				ShowProblem: func(problem string) { problems <- problem },
			}, &fsnotify.Watcher{})
		}()
		for range 3 {
			if problem := <-problems; !strings.Contains(problem, "missing.hcl on node a cannot be read") {
				t.Errorf("status says %q", problem)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// withFormat is like formed, with a record of that format.
type withFormat int

func (f withFormat) Record() *state.Record  { return &state.Record{Format: int(f)} }
func (withFormat) Changed() <-chan struct{} { return nil }

func TestSpecThatAnOlderLeaderWouldAlterWaitsForTheUpgrade(t *testing.T) {
	for _, c := range []struct {
		format           withFormat
		marks            []string
		proposedAndSaved bool
	}{
		{1, nil, true},
		{1, []string{"postgres.parameters.my.key"}, false},
		{state.RecordFormat, []string{"postgres.parameters.my.key"}, true},
	} {
		file := reconciletest.MustSpec(t, "a b; my.key=x")
		file.Sensitive = c.marks
		proposed, problem := false, ""
		w := watcher{Config: Config{
			Path: "cluster.hcl", Node: "a", DataDir: t.TempDir(), Store: c.format, Logger: zerolog.Nop(),
			IsMember: func() bool { return true },
			Load: func(context.Context) (specfile.Loaded, hclspec.Diagnostics, error) {
				return specfile.Loaded{Spec: file}, nil, nil
			},
			Propose:     func(context.Context, peer.SpecFileChange) (string, error) { proposed = true; return "", nil },
			ShowProblem: func(text string) { problem = text },
		}}
		retry := w.check(t.Context())
		saved, waits := w.lastApplied.Digest != "", retry > 0 && strings.Contains(problem, "upgrade ramd")
		if want := c.proposedAndSaved; proposed != want || saved != want || waits == want {
			t.Errorf("%+v: proposed %t, saved %t, retry after %s, problem %q", c, proposed, saved, retry, problem)
		}
	}
}
