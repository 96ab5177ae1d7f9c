package status_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusReportsAPendingAdoption(t *testing.T) {
	s := statusOf(t, "a b", "", func(rec *state.Record) { rec.Assignments = nil })
	for _, n := range s.Nodes {
		if want := "it is not managed by ram until ramctrl apply adopts it"; n.Reason != want {
			t.Errorf("node %s: %q", n.Name, n.Reason)
		}
	}
}

func TestAReleasedStandbyIsHealthyUnderANewApplicationName(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "a without-sender c")
	for _, released := range []string{"", "pg_ctl"} {
		c := obs.Nodes["c"]
		c.Report.ReleasedTo, c.SinceReport = released, obs.Nodes["a"].SinceReport+1
		obs.Nodes["c"] = c
		if got := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes[2]; got.Healthy != (released != "") {
			t.Errorf("released to %q: healthy is %t, %s", released, got.Healthy, got.Reason)
		}
	}
}
