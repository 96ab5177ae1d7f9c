package specwatch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// formed is the state of a cluster without a spec. It never changes.
type formed struct{}

func (formed) Record() *state.Record    { return &state.Record{Format: state.RecordFormat} }
func (formed) Changed() <-chan struct{} { return nil }

func TestSpecFileIsPolledWithoutEvents(t *testing.T) {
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
				t.Errorf("unexpected problem %q", problem)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestAHalfWrittenSpecIsNotProposed(t *testing.T) {
	dir := t.TempDir()
	lock := filepath.Join(dir, ".git", "index.lock")
	if err := errors.Join(os.Mkdir(filepath.Dir(lock), 0o700), os.WriteFile(lock, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var content, proposed, problem string
		w := watcher{Config: Config{
			Path: filepath.Join(dir, "cluster.hcl"), DataDir: dir, Store: formed{}, Logger: zerolog.Nop(),
			IsMember: func() bool { return true },
			Load: func(context.Context) (specfile.Loaded, hclspec.Diagnostics, error) {
				return specfile.Loaded{Spec: spec.NewCluster(content)}, nil, nil
			},
			Propose: func(_ context.Context, change peer.SpecFileChange) (string, error) {
				proposed += change.Apply.Spec.Name
				return "", nil
			},
			ShowProblem: func(text string) { problem = text }, ReportEdit: func(string) {},
		}}
		read := func(text string, pause time.Duration) {
			content = text
			w.check(t.Context())
			time.Sleep(pause)
		}
		read("locked", pollInterval)
		read("locked", pollInterval)
		if !strings.Contains(problem, lock) {
			t.Errorf("the problem is %q", problem)
		}
		if err := os.Remove(lock); err != nil {
			t.Fatal(err)
		}
		read("half", settleTime/2)
		read("half", settleTime)
		read("whole", settleTime)
		read("whole", 0)
		if proposed != "whole" || problem != "" {
			t.Errorf("proposed %q, with the problem %q", proposed, problem)
		}
	})
}

// storeOf is a Store whose cluster state the test replaces.
type storeOf struct {
	formed
	rec *state.Record
}

func (s *storeOf) Record() *state.Record { return s.rec }

func TestCheckReportsRevertAsEdit(t *testing.T) {
	dir := t.TempDir()
	before, after := spec.NewCluster("before"), spec.NewCluster("after")
	store := &storeOf{rec: &state.Record{Format: state.RecordFormat, Spec: before, Revision: 1}}
	file, reported := before, ""
	w := watcher{Config: Config{
		Path: filepath.Join(dir, "cluster.hcl"), DataDir: dir, Store: store, Logger: zerolog.Nop(),
		IsMember: func() bool { return true },
		Load: func(context.Context) (specfile.Loaded, hclspec.Diagnostics, error) {
			return specfile.Loaded{Spec: file}, nil, nil
		},
		ShowProblem: func(string) {}, ReportEdit: func(edit string) { reported = edit },
	}}
	synctest.Test(t, func(t *testing.T) { // no time passes, so the edits are reported but not proposed
		w.check(t.Context())
		file = after
		w.check(t.Context())
		store.rec = &state.Record{Format: state.RecordFormat, Spec: after, Revision: 2}
		file = before
		w.check(t.Context())
	})
	if want := before.PublicDigest(); reported != want {
		t.Errorf("the reported edit is %q, want %q", reported, want)
	}
}

func TestADirectoryThatTheSpecNoLongerUsesIsNotWatched(t *testing.T) {
	events, err := fsnotify.NewWatcher()
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	kept, dropped := t.TempDir(), t.TempDir()
	w := watcher{dirs: []string{kept, dropped}}
	w.watchDirs(events)
	if got := events.WatchList(); len(got) != 2 {
		t.Fatalf("watching %q, want %q", got, w.dirs)
	}
	w.dirs = []string{kept}
	w.watchDirs(events)
	if diff := cmp.Diff([]string{kept}, events.WatchList()); diff != "" {
		t.Errorf("watched directories (-want +got):\n%s", diff)
	}
}
