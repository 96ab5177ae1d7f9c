package planner

import (
	"testing"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestAPhaseWaitsForARunningJobAndPrecedesTheNextOne(t *testing.T) {
	backup := state.Job{Kind: state.JobBackup, Repository: "main", Node: "b"}
	enter := &state.StateChange{Operation: &state.OperationUpdate{
		ID: 1, Phase: state.Phase{Name: "replace", Locks: state.Locks{Exclusive: state.LockData}},
	}}
	plan := func(ofBackup state.Outcome, r operation.Result) Plan {
		rec := &state.Record{Spec: &spec.Cluster{}, Operations: []state.Operation{
			{ID: 1, Kind: "restore"}, {ID: 2, Kind: "backup", Phase: state.JobPhases[backup.Kind], Outcome: ofBackup},
		}}
		c := &cluster{desired: rec.Spec, written: rec.Spec, rec: rec}
		planner := operationPlanner{cluster: c, out: newBuilder(c)}
		planner.addResult(rec.Operations[0], r)
		return planner.out.plan
	}
	for name, r := range map[string]operation.Result{
		"in a step": {Steps: []operation.Step{{ID: "x", Change: enter}}}, "without a step": {Change: enter},
	} {
		for ofBackup, want := range map[state.Outcome]int{"": 0, state.OutcomeDone: 1} {
			p := plan(ofBackup, r)
			if got := len(ReadySteps(p)) + len(p.operationChanges); got != want || !p.Postpones(backup) {
				t.Errorf("%s, with a backup whose outcome is %q: %+v", name, ofBackup, p)
			}
		}
	}
	later := operation.Result{Steps: []operation.Step{{ID: "x", Change: enter, WaitingFor: "an operator"}}}
	if plan("", later).Postpones(backup) {
		t.Error("a step that waits for something else prevents backups")
	}
}
