package render

import (
	"bytes"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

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

func TestARunDoesNotFailForARewindThatACloneHasReplaced(t *testing.T) {
	run := state.Run{Steps: []state.RunStep{
		{ID: "rewind/a", Kind: state.StepRewind, Node: "a", State: state.StepDropped, Incomplete: "cloned instead"},
		{ID: "clone/a", Kind: state.StepClone, Node: "a", State: state.StepDone},
	}}
	if work := Run(api.RunResponse{Run: run}); len(work.Problems) > 0 || !work.Tasks[0].Unfinished {
		t.Errorf("%+v", work)
	}
}

func TestProgressOfAnOperation(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	restore := state.PhaseEntry{Summary: "restore", At: at(0)}
	stop := state.PhaseEntry{Summary: "stop", At: at(2), Reverts: true}
	rollBack := state.PhaseEntry{Summary: "roll back", At: at(3), Reverts: true}
	resume := state.PhaseEntry{Summary: "restore", At: at(3)}
	interrupted := state.PhaseEntry{Summary: "restore", At: at(0), Interrupted: true}
	for _, c := range []struct {
		name    string
		history []state.PhaseEntry
		outcome state.Outcome
		want    string
	}{
		{"a rollback aborts the phase before it", []state.PhaseEntry{restore, stop, rollBack}, state.OutcomeCanceled, `
  left  phase: restore (not completed)
  done  phase: stop [1.0s]
  done  start a [0.0s]
  done  phase: roll back [2.0s]
`},
		{"a rollback is abandoned", []state.PhaseEntry{restore, stop, resume}, state.OutcomeDone, `
  left  phase: restore (not completed)
  left  phase: stop (not completed)
  done  start a [0.0s]
  done  phase: restore [2.0s]
`},
		{"an interrupted phase is repeated", []state.PhaseEntry{interrupted, resume}, state.OutcomeDone, `
  left  phase: restore (not completed)
  done  start a [0.0s]
  done  phase: restore [2.0s]
`},
		{"a failure aborts the last phase", []state.PhaseEntry{restore}, state.OutcomeFailed, `
  done  start a [0.0s]
  left  phase: restore (not completed)
`},
	} {
		t.Run(c.name, func(t *testing.T) {
			op := state.Operation{Started: at(0), History: c.history, Outcome: c.outcome}
			op.Phase.Reverts = c.history[len(c.history)-1].Reverts
			step := state.RunStep{Summary: "start a", State: state.StepDone, Finished: at(4), Added: true}
			out := bytes.NewBufferString("\n")
			NewProgress(out, ProgressConfig{}).Update(at(5), OperationWork(api.OperationResponse{
				Operation: op, Elapsed: 5 * time.Second,
				Progress: api.RunResponse{Run: state.Run{Steps: []state.RunStep{step}}},
			}))
			if diff := cmp.Diff(c.want, out.String()); diff != "" {
				t.Error(diff)
			}
		})
	}
}
