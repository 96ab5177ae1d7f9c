package planner_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestARunEndsWhenThePoolersHaveConfirmedItsLastStep(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	pooled := *w.Record.Spec
	pooled.Pooler = new(spec.NewPooler())
	current := state.Milestone{Revision: w.Record.Revision, Run: 3, StepEnded: time.Unix(2, 0).UnixNano()}
	earlier := state.Milestone{Revision: w.Record.Revision, Run: 3}
	for _, c := range []struct {
		rule, run, seen string
		trigger         state.Trigger
		report          *state.PoolsReport
		want            string
	}{
		{"it is confirmed", "configure/b:done", "", state.TriggerApply, &state.PoolsReport{Confirmed: current}, "finish"},
		{"the check predates the step", "configure/b:done", "", state.TriggerApply, &state.PoolsReport{Confirmed: earlier}, ""},
		{"the step ends now", "configure/b:running", "", state.TriggerSource, &state.PoolsReport{Confirmed: current}, "done configure/b"},
		{"a failover does not wait", "configure/b:done", "", state.TriggerReconcile, &state.PoolsReport{}, "finish"},
		{"an unreachable node", "configure/b:done", "c silent 1m", state.TriggerApply, &state.PoolsReport{}, "finish"},
		{"an earlier ramd", "configure/b:done", "", state.TriggerApply, nil, "finish"},
		{"an earlier supervisor", "configure/b:done", "", state.TriggerApply, &state.PoolsReport{State: state.PoolsUnsupported}, "finish"},
	} {
		rec := *w.Record
		rec.Spec = &pooled
		rec.Run = run(c.run)
		rec.Run.Trigger = c.trigger
		rec.Run.Steps[0].Finished = time.Unix(2, 0)
		obs := reconciletest.Observe(t, w, c.seen)
		view := obs.Nodes["c"]
		view.Report.Pools = c.report
		obs.Nodes["c"] = view
		if got := progressLine(planner.UpdateRun(&rec, obs, planner.Plan{})); got != c.want {
			t.Errorf("%s: the progress is %q, want %q", c.rule, got, c.want)
		}
	}
}
