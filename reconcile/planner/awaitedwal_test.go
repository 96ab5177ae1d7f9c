package planner_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/spec"
)

// A server that is not yet consistent accepts no connections, so no query shows that it lacks WAL. Such a server can
// neither confirm commits nor be promoted.
func TestAStandbyThatLacksWALToBecomeConsistent(t *testing.T) {
	const here, gone = "c awaits 0/F0000000", "a without-sender c; c awaits 0/1"
	for _, rule := range []struct {
		name, seen string
		archive    bool
		cloned     bool
		text       string
	}{
		{"the primary has the WAL", here, true, false, "it waits for WAL from primary a, and accepts no connections until it arrives"},
		{"the primary sends the WAL slowly", here + ", apart 2m", false, false, "it waits for WAL from primary a, and accepts no connections until it arrives"},
		{"the primary has the WAL but does not send it", here + ", apart 2m; a without-sender c", false, true, "there is no archive: ramd will re-clone it"},
		{"the primary has removed WAL that is received but not replayed", "c awaits 0/1", false, false, "it waits for WAL from primary a"},
		{"without an archive", gone, false, true, "it needs WAL that primary a no longer has, and there is no archive: ramd will re-clone it"},
		{"the archive may have the WAL", gone, true, false, "it needs WAL that primary a no longer has, and requests it from the archive"},
		{"the archive has the WAL", gone + ", fetched 1s", true, false, "it needs WAL that primary a no longer has, and gets it from the archive"},
		{"the archive has supplied WAL for a long time", gone + ", apart 1h, fetched 1s", true, false, "it needs WAL that primary a no longer has, and gets it from the archive"},
		{"the archive lacks the WAL", gone + ", apart 2m", true, true, "if the archive lacks it too, ramd will re-clone it"},
		{"the archive has only part of the WAL", gone + ", apart 1h, fetched 2m", true, true, "ramd will re-clone it"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec := *w.Record
			if rule.archive {
				desired := *rec.Spec
				desired.Archive = &spec.Archive{Repository: "main"}
				rec.Spec = &desired
			}
			obs := reconciletest.Observe(t, w, rule.seen)
			plan := planner.Diff(rec.Spec, &rec, obs)
			cloned := false
			for _, s := range plan.Steps {
				cloned = cloned || s.ID == "clone/c"
			}
			if cloned != rule.cloned {
				t.Errorf("cloned: %v; the plan is %+v", cloned, plan.Steps)
			}
			c := status.Of(&rec, obs, plan, status.RaftStatus{HasQuorum: true}).Nodes[2]
			if c.State != status.NodeStarting || !strings.Contains(c.Reason, rule.text) {
				t.Errorf("node c is %s with reason %q; want it to be starting, with the reason of this case", c.State, c.Reason)
			}
		})
	}
}

// A new clone would defeat the purpose of a delayed standby.
func TestAStandbyThatReplaysLocalWALIsNotRecloned(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "a without-sender c; c replaying, apart 2h")
	plan := planner.Diff(w.Record.Spec, w.Record, obs)
	for _, s := range plan.Steps {
		if s.ID == "clone/c" {
			t.Errorf("the standby is re-cloned: %s", s.Reason)
		}
	}
	if c := status.Of(w.Record, obs, plan, status.RaftStatus{HasQuorum: true}).Nodes[2]; !strings.Contains(c.Reason, "is replaying its local WAL") {
		t.Errorf("node c is %s with reason %q; want a reason that mentions its local WAL", c.State, c.Reason)
	}
}

func TestAStandbyThatReplaysTheArchiveShowsNoOldError(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "c idle, apart 5m, fetched 1s")
	view := obs.Nodes["c"]
	view.Report.ReceiverError = "requested WAL segment has already been removed"
	obs.Nodes["c"] = view
	got := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes[2].Reason
	if want := "it is replaying WAL from the archive, and will stream afterwards"; got != want {
		t.Errorf("the reason is %q, want %q", got, want)
	}
}
