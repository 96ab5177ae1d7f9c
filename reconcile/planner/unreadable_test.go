package planner_test

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAnUnreadableDataDirectoryIsReplacedOnlyOnRequest(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "c stopped, unreadable")
	for _, requested := range []bool{false, true} {
		rec := *w.Record
		rec.Requests = map[string]state.Request{"c": {Reinit: requested}}
		plan := planner.Diff(rec.Spec, &rec, obs)
		clones := slices.ContainsFunc(planner.ReadySteps(plan), func(s planner.Step) bool { return s.Kind == state.StepClone })
		if blocked := len(plan.Blocked) > 0; clones != requested || blocked == requested {
			t.Errorf("reinit requested: %v; clone planned: %v; blocked: %v", requested, clones, plan.Blocked)
		}
	}
}
