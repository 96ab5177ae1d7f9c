package specwatch

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fsnotify/fsnotify"
	"github.com/rs/zerolog"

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
