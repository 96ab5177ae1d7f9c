package planner_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestCheckThatDidNotFinishHasNotPassed(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, current := *w.Record, *w.Record.Spec
	current.Roles = []spec.Role{{Name: "app"}}
	rec.Spec = &current
	newRole, newParameter := current, current
	newRole.Roles = []spec.Role{{Name: "app"}, {Name: "other"}}
	newParameter.Postgres.Parameters = map[string]string{"work_mem": "9MB"}
	for _, c := range []struct {
		rule     string
		desired  *spec.Cluster
		check    state.HostCheck
		rejected bool
	}{
		{"a failed comparison blocks an unchanged spec", &current, state.HostCheck{ObjectsError: "timeout"}, false},
		{"a failed comparison permits its remedy", &newParameter, state.HostCheck{ObjectsError: "timeout"}, false},
		{"a failed comparison rejects a change of objects", &newRole, state.HostCheck{ObjectsError: "timeout"}, true},
		{"an unfinished host check rejects any change", &newParameter, state.HostCheck{Unfinished: "timeout"}, true},
	} {
		obs := w.Observed()
		obs.HostChecks = map[string]state.HostCheck{"a": c.check}
		plan := planner.Diff(c.desired, &rec, obs)
		if len(plan.Blocked) != 1 || !strings.Contains(plan.Blocked[0].Reason, "timeout") || plan.Rejected() != c.rejected {
			t.Errorf("%s: got %+v", c.rule, plan.Blocked)
		}
	}
}
