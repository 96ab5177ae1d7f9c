package planner_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAPlanIsStaleWhenItsBaseHasChanged(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	digest := func(text string) string {
		return planner.Diff(w.Record.Spec, w.Record, reconciletest.Observe(t, w, text)).Base.Observed
	}
	before := digest("")
	for _, moved := range []string{
		"b silent", "b silent 1m", "b unheard", "b stopped", "b hung", "c absent", "c foreign", "c other-system", "b idle",
		"b outlived", "b branched", "a runs max_connections=50", "a runs port=1", "b pending work_mem", "b drift work_mem",
		"b problem no space", "b unwritten", "b unsettled", "a slot-lost b", "a slot-dropped b", "b retired",
	} {
		if digest(moved) == before {
			t.Errorf("%s: the plan would still be applied", moved)
		}
	}
	for _, same := range []string{"a lsn 9/0", "b lsn 8/0"} {
		if digest(same) != before {
			t.Errorf("%s: the plan would be rejected", same)
		}
	}
	if digest("b problem one") != digest("b problem two") {
		t.Error("the text of a problem makes a plan stale")
	}
	w.Rounds(3)
	if digest("") != before {
		t.Error("time alone makes a plan stale")
	}
	// A leader's own report is not encoded. Another leader receives it as JSON, which does not preserve empty lists.
	obs := reconciletest.Observe(t, w, "")
	v := obs.Nodes["a"]
	v.Report.Server.PendingRestart, v.Report.Drift = []string{}, []state.Drift{}
	obs.Nodes["a"] = v
	if planner.Diff(w.Record.Spec, w.Record, obs).Base.Observed != before {
		t.Error("a change of leader makes a plan stale")
	}
}
