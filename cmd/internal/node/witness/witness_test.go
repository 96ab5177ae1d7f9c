package witness

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// reportAfter returns the report of a new process that has received one assignment.
func reportAfter(t *testing.T, dir, clusterID string, term uint64, duty state.DutyKind) (r state.Report) {
	s := New(Config{DataDir: dir, ClusterID: func() string { return clusterID }, ReportNow: func() {}})
	defer s.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s.Follow(ctx, state.Assignment{Serial: 1, Term: term, Duty: state.Duty{Kind: duty}})
	s.AddToReport(&r)
	return r
}

func TestPromiseOutlastsTheProcess(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct {
		rule, clusterID string
		term            uint64
		duty            state.DutyKind
		rejected        bool
	}{
		{"the first promise", "x", 5, state.DutySeal, false},
		{"an earlier primary", "x", 4, state.DutyReceive, true},
		{"the same promise", "x", 5, state.DutySeal, false},
		{"a later promise", "x", 6, state.DutySeal, false},
		{"an earlier promise", "x", 5, state.DutySeal, true},
		{"a recovered Raft group", "y", 2, state.DutySeal, false},
		{"an earlier primary of that group", "y", 1, state.DutyReceive, true},
	} {
		r := reportAfter(t, dir, step.clusterID, step.term, step.duty)
		explained := r.WALStore.State == state.StoreFailed && strings.Contains(r.WALStore.Problem, "a later term")
		if (r.AppliedSerial == 0) != step.rejected || explained != step.rejected {
			t.Errorf("%s: serial %d is applied, and the store is %+v", step.rule, r.AppliedSerial, r.WALStore)
		}
	}
}

func TestPromiseIsNotReportedUnlessStored(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(storeDir(dir), "promise"), 0o700); err != nil {
		t.Fatal(err)
	}
	if r := reportAfter(t, dir, "x", 1, state.DutySeal); r.AppliedSerial != 0 || r.WALStore.State != state.StoreFailed {
		t.Errorf("serial %d is applied, and the store is %+v", r.AppliedSerial, r.WALStore)
	}
}
