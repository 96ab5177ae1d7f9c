package operator

import (
	"context"
	"maps"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestStepsOfARunWaitAgainWhenThePlanHasChanged(t *testing.T) {
	run := state.Run{Steps: []state.RunStep{
		{ID: "configure/a", Node: "a", State: state.StepRunning},
		{ID: "restart/b", Node: "b", State: state.StepRunning},
		{ID: "restart/c", Node: "c", State: state.StepPending},
		{ID: "configure/d", Node: "d", State: state.StepRunning},
		{ID: "configure/e", Node: "e", State: state.StepRunning},
	}}
	plan := planner.Plan{Steps: []planner.Step{
		{ID: "restart/b", Node: "b", Summary: "restart PostgreSQL on b", WaitingFor: "other settings"},
		{ID: "restart/c", Node: "c", Summary: "restart PostgreSQL on c", After: []string{"restart/b"}},
		{ID: "configure/a", Node: "a", After: []string{"restart/b", "restart/c"}},
		{ID: "configure/e", Node: "e"},
	}}
	reachable := state.NodeView{Reachable: true}
	obs := state.Observed{Nodes: map[string]state.NodeView{"a": reachable, "b": reachable, "c": reachable, "d": {}, "e": reachable}}
	want := map[string]string{"configure/a": "another step: restart PostgreSQL on b; restart PostgreSQL on c", "restart/b": "other settings", "configure/d": "ramd on node d to respond"}
	if difference := cmp.Diff(want, waitsOf(&state.Record{}, run, plan, obs)); difference != "" {
		t.Error(difference)
	}
}

// The request would be reported as done, but would be carried out only when the upgrade is finalized.
func TestTheFallbackOfAnUpgradeIsNotReinitialized(t *testing.T) {
	rec := *reconciletest.ConvergedWorld(t, "a b c").Record
	rec.Upgrade = &state.Upgrade{To: state.System{ID: rec.SystemID}, Fallback: "c"}
	if _, err := nodesFor(&rec, state.TriggerReinit, []string{"c"}); api.HTTPStatus(err) != http.StatusConflict {
		t.Errorf("reinit of the fallback: %v", err)
	}
	if _, err := nodesFor(&rec, state.TriggerReinit, []string{"b"}); err != nil {
		t.Errorf("reinit of another standby: %v", err)
	}
}

// A stored request could start the old primary when its host returns, after an operator has promoted another server.
func TestNodeActionsAreNotStoredDuringARelease(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, releasing := *w.Record, *w.Record.Spec
	releasing.ReleaseTo = spec.ReleaseToService
	rec.Spec = &releasing
	fsm := statestore.NewFSM()
	fsm.Set(&rec)
	cfg := Config{Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{w.Observed()}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // there is no Raft group, and proposing a change would wait for one
	for action, nodes := range map[state.Trigger][]string{
		state.TriggerRestart: {"a", "b", "c"}, state.TriggerReload: {"a"}, state.TriggerReinit: {"c"},
	} {
		for _, node := range nodes {
			_, err := New(cfg).Runs.StartNodeAction(ctx, action, api.NodesRequest{Nodes: []string{node}})
			if api.HTTPStatus(err) != http.StatusConflict {
				t.Errorf("%s of %s: %v", action, node, err)
			}
		}
	}
}

func TestStepsWaitForARestoreThatSuspendsPlanning(t *testing.T) {
	rec := &state.Record{Operations: []state.Operation{{Kind: state.RestoreOperation, Phase: state.Phase{Locks: state.WholeCluster}}}}
	run := state.Run{Steps: []state.RunStep{
		{ID: "sync/a", Kind: state.StepSync, State: state.StepRunning},
		{ID: "restore-fence/1/a", Kind: state.StepRestore, State: state.StepRunning},
	}}
	want := map[string]string{"sync/a": "the restore of the cluster"}
	if difference := cmp.Diff(want, waitsOf(rec, run, planner.Plan{}, state.Observed{})); difference != "" {
		t.Error(difference)
	}
}

func TestANodeRunsOneStepOfItsRejoinAtATime(t *testing.T) {
	var run state.Run
	for _, kind := range []state.StepKind{state.StepStart, state.StepConfigure, state.StepRewind} {
		run.Steps = append(run.Steps, state.RunStep{ID: kind.ID("a"), Kind: kind, Node: "a", Summary: string(kind), State: state.StepRunning})
	}
	plan := planner.Plan{Steps: []planner.Step{{ID: "rewind/a"}, {ID: "configure/a"}}}
	want := map[string]string{"start/a": "another step: rewind", "configure/a": "another step: rewind"}
	if got := waitsOf(&state.Record{}, run, plan, state.Observed{}); !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
