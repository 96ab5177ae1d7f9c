package render

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

func TestASilentNodeThatWasRemovedLeavesNothingUnfinished(t *testing.T) {
	begun := time.Unix(1, 0)
	run := state.Run{Steps: []state.RunStep{
		{ID: "retire/d", Kind: state.StepRetire, Node: "d", State: state.StepDropped, Started: begun, Summary: "stop d", Incomplete: "silent"},
		{ID: "leave/d", Kind: state.StepLeave, Node: "d", State: state.StepDone, Started: begun},
		{ID: "retire/e", Kind: state.StepRetire, Node: "e", State: state.StepDropped, Started: begun, Summary: "stop e", Incomplete: "silent"},
	}}
	if got := Unfinished(run); len(got) != 1 || got[0].Text != "not completed: stop e: silent" {
		t.Errorf("%+v", got)
	}
}

func TestAStandbyThatIsTakenOverIsNotCalledThePrimary(t *testing.T) {
	if got := doneText(state.RunStep{Kind: state.StepAdopt, Node: "b"}); got != "node b: taken over" {
		t.Error(got)
	}
}
