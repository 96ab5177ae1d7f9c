package follow

import (
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRunIsStuckWhenRunningStepIsBlocked(t *testing.T) {
	resp := api.RunResponse{
		Run:     state.Run{Steps: []state.RunStep{{ID: "restart/b", State: state.StepRunning}, {ID: "restart/c", State: state.StepPending}}},
		Blocked: []planner.Blocker{{Node: "b", Reason: "it does not respond"}},
	}
	if isStuck(resp) {
		t.Error("a run counts as stuck while a step runs")
	}
	resp.Waits = map[string]string{"restart/b": "ramd on b to respond"}
	if !isStuck(resp) {
		t.Error("the run is not stuck although its only running step waits for an unreachable node")
	}
}
