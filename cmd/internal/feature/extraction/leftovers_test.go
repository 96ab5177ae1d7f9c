package extraction

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOnlyExpiredDumpsAreRemoved(t *testing.T) {
	n := pgtest.New(t, "a")
	expired, recent, foreign := n.DataDir()+".ram-dump-1", n.DataDir()+".ram-dump-2", n.DataDir()+".dump"
	for path, hours := range map[string]time.Duration{expired: 25, recent: 23, foreign: 25} {
		written := time.Now().Add(-hours * time.Hour)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, written, written)); err != nil {
			t.Fatal(err)
		}
	}
	job := state.Operation{ID: 1, Scope: state.Scope{Node: "a"}, Phase: state.JobPhases[state.JobExtract]}
	for _, step := range []struct {
		rule   string
		active []state.Operation
		want   []string
	}{
		{"during a job", []state.Operation{job}, []string{foreign, expired, recent}},
		{"without a job", nil, []string{foreign, recent}},
	} {
		var x extractor
		x.env.Node = "a"
		x.env.Repositories.Record = func() *state.Record { return &state.Record{Operations: step.active} }
		if err := x.removeExpiredDumps(n.Instance); err != nil {
			t.Fatal(err)
		}
		left, _ := filepath.Glob(n.DataDir() + ".*")
		if diff := cmp.Diff(step.want, left); diff != "" {
			t.Errorf("files %s (-want +got):\n%s", step.rule, diff)
		}
	}
}

func TestAFailedRemovalOfAnAbandonedMountIsRetried(t *testing.T) {
	n := pgtest.New(t, "a")
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	// The path of t.TempDir is too long for a socket, so it would not be searched.
	parent, err := os.MkdirTemp("", "ram")
	must(err)
	t.Cleanup(func() { os.RemoveAll(parent) })
	t.Setenv("TMPDIR", parent)
	abandoned := filepath.Join(parent, "ram-open-AAAAAAAAAAAA")
	// A directory is not removed while a server appears to run in it.
	inUse := filepath.Join(abandoned, "data")
	pidFile := filepath.Join(inUse, "postmaster.pid")
	must(os.Chmod(parent, 0o755), os.MkdirAll(inUse, 0o755), os.WriteFile(pidFile, fmt.Appendln(nil, os.Getpid()), 0o644))
	t.Chdir(inUse)

	var x extractor
	x.env.Node = "a"
	x.env.Repositories.Record = func() *state.Record { return &state.Record{} }
	var done cleaned
	for attempt := 1; attempt <= 2; attempt++ {
		if err := x.removeLeftovers(t.Context(), n.Instance, &done); !errors.Is(err, sysuser.ErrInUse) {
			t.Errorf("attempt %d while the directory is in use: got %v, want %v", attempt, err, sysuser.ErrInUse)
		}
	}
	must(os.Remove(pidFile))
	must(x.removeLeftovers(t.Context(), n.Instance, &done))
	if _, err := os.Lstat(abandoned); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after the repair, %s has the error %v, want %v", abandoned, err, fs.ErrNotExist)
	}
}
