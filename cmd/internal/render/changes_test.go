package render

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

func TestARolloutShowsOnlyCompletedStepsAsDone(t *testing.T) {
	r := Rollout(api.RunResponse{
		Run: state.Run{Steps: []state.RunStep{
			{ID: "1", Summary: "one", State: state.StepDone},
			{ID: "2", Summary: "two", State: state.StepDropped},
			{ID: "3", Summary: "three", State: state.StepDropped, Incomplete: "node b is unreachable"},
			{ID: "4", Summary: "four", State: state.StepRunning},
			{ID: "5", Summary: "five", State: state.StepRunning},
		}},
		Waits: map[string]string{"5": "ramd on node c to respond"},
	})
	want := []api.RolloutStep{
		{ID: "1", Text: "one", State: "done"},
		{ID: "2", Text: "two", State: "skipped"},
		{ID: "3", Text: "three", State: "failed", Note: "node b is unreachable"},
		{ID: "4", Text: "four", State: "running"},
		{ID: "5", Text: "five", State: "pending", Note: "waits for ramd on node c to respond"},
	}
	if diff := cmp.Diff(want, r.Steps); diff != "" {
		t.Errorf("steps (-want +got):\n%s", diff)
	}
	if len(r.Problems) != 1 {
		t.Errorf("problems: %q, want the step that was not completed", r.Problems)
	}
}
