package planner_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// This test must not be parallel, because it replaces the kinds of operations.
func TestAPhaseWaitsForARunningJobAndPrecedesTheNextOne(t *testing.T) {
	kinds := planner.OperationKinds
	t.Cleanup(func() { planner.OperationKinds = kinds })
	w := reconciletest.ConvergedWorld(t, "a b c")
	backup := state.Job{Kind: state.JobBackup, Repository: "main", Node: "b"}
	first := state.Phase{Name: "prepare"}
	enter := &state.StateChange{Operation: &state.OperationUpdate{
		ID: 1, From: first.Name, Phase: state.Phase{Name: "replace", Locks: state.Locks{Exclusive: state.LockData}},
	}}
	// plan also returns the number of changes that the leader would make now.
	plan := func(ofBackup state.Outcome, r operation.Result) (planner.Plan, int) {
		next := func(operation.Input) operation.Result { return r }
		planner.OperationKinds = []*operation.Kind{{Name: "restore", Phases: []state.Phase{first}, Next: next}}
		rec := *w.Record
		rec.Operations = []state.Operation{
			{ID: 1, Kind: "restore", Phase: first},
			{ID: 2, Kind: "backup", Job: &backup, Phase: state.JobPhases[backup.Kind], Outcome: ofBackup},
		}
		obs := w.Observed()
		p := planner.Diff(rec.Spec, &rec, obs)
		return p, len(planner.ReadySteps(p)) + len(planner.UpdateRun(&rec, obs, p).Operations)
	}
	for name, r := range map[string]operation.Result{
		"in a step": {Steps: []operation.Step{{ID: "x", Change: enter}}}, "without a step": {Change: enter},
	} {
		for ofBackup, want := range map[state.Outcome]int{"": 0, state.OutcomeDone: 1} {
			if p, got := plan(ofBackup, r); got != want || !p.Postpones(backup) {
				t.Errorf("%s, with a backup whose outcome is %q: %d changes, want %d: %+v", name, ofBackup, got, want, p)
			}
		}
	}
	later := operation.Result{Steps: []operation.Step{{ID: "x", Change: enter, WaitingFor: "an operator"}}}
	if p, _ := plan("", later); p.Postpones(backup) {
		t.Error("a step that waits for something else prevents backups")
	}
}
