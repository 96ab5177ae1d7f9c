package render

import (
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRemovedUnreachableNodeHasNoUnfinishedSteps(t *testing.T) {
	begun := time.Unix(1, 0)
	run := state.Run{Steps: []state.RunStep{
		{ID: "retire/d", Kind: state.StepRetire, Node: "d", State: state.StepDropped, Started: begun, Summary: "stop d", Incomplete: "unreachable"},
		{ID: "leave/d", Kind: state.StepLeave, Node: "d", State: state.StepDone, Started: begun},
		{ID: "retire/e", Kind: state.StepRetire, Node: "e", State: state.StepDropped, Started: begun, Summary: "stop e", Incomplete: "unreachable"},
	}}
	if got := Unfinished(run); len(got) != 1 || got[0].Text != "not completed: stop e: unreachable" {
		t.Errorf("%+v", got)
	}
}

func TestStepsOfAnOperationKeepTheirNumbers(t *testing.T) {
	steps := []state.RunStep{{Kind: state.StepAdopt, Node: "b", Summary: "adopt b", State: state.StepDone}}
	work := OperationWork(api.OperationResponse{Progress: api.RunResponse{Run: state.Run{Steps: steps}, StepNumbers: []int{4}}})
	if got := work.Tasks[0].Text; got != "4. adopt b" {
		t.Error(got)
	}
}
