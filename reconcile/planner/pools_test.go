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

func TestARunThatAnEarlierSupervisorWithholdsFromClientsDoesNotEnd(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	before := *w.Record.Spec
	before.Pooler = new(spec.NewPooler())
	before.Postgres.HBA = []string{"host all app 10.1.0.0/16 scram-sha-256"}
	before.Roles = []spec.Role{{Name: "app", Login: true}}
	withHBA := func(line string) func(*spec.Cluster) {
		return func(c *spec.Cluster) { c.Postgres.HBA = []string{line} }
	}
	withRole := func(r spec.Role) func(*spec.Cluster) {
		return func(c *spec.Cluster) { c.Roles = []spec.Role{r} }
	}
	wider := withHBA("host all app 10.0.0.0/8 scram-sha-256")
	rejected := []state.Condition{{Code: state.PoolerIgnoresHBA, Severity: state.Warning}}
	for _, c := range []struct {
		rule       string
		edit       func(*spec.Cluster)
		trigger    state.Trigger
		conditions []state.Condition
		ends       bool
	}{
		{"a wider hba", wider, state.TriggerApply, nil, true},
		{"a narrower hba", withHBA("host all app 10.1.2.0/24 scram-sha-256"), state.TriggerApply, nil, false},
		{
			"a role's setting", withRole(spec.Role{Name: "app", Login: true, Parameters: map[string]string{"work_mem": "9MB"}}),
			state.TriggerSource, nil, false,
		},
		{"a role's login", withRole(spec.Role{Name: "app"}), state.TriggerApply, nil, false},
		{"a reload", wider, state.TriggerReload, nil, false},
		{"a client that hba rejects", wider, state.TriggerApply, rejected, false},
	} {
		after := before
		c.edit(&after)
		rec := *w.Record
		rec.Spec = &before
		rec.History = []state.Revision{{Number: rec.Revision, Spec: &before}}
		obs := w.Observed()
		view := obs.Nodes["c"]
		view.Report.Pools = &state.PoolsReport{State: state.PoolsUnsupported}
		view.Report.Conditions = c.conditions
		obs.Nodes["c"] = view
		accepted := reconciletest.Apply(t, &rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: &after, Base: rec.Revision}})
		accepted.Run = run("configure/b:done")
		accepted.Run.Trigger = c.trigger
		if ends := planner.UpdateRun(accepted, obs, planner.Plan{}).Finish; ends != c.ends {
			t.Errorf("%s: the run ends: %t", c.rule, ends)
		}
	}
}
