package state

import (
	"errors"
	"testing"
	"time"
)

func operate(t *testing.T, rec *Record, u OperationUpdate) *Record {
	t.Helper()
	next, err := Transition(rec, Command{By: "ann", Operate: &StateChange{Operation: &u}})
	if err != nil {
		t.Fatal(err)
	}
	return next
}

var openPhase = Phase{Name: "open"}

func TestAnUpdateOfAnOperationMustMatchItsPhase(t *testing.T) {
	started := operate(t, &Record{Format: RecordFormat}, OperationUpdate{Kind: "x", Phase: openPhase})
	exclusive := operate(t, started, OperationUpdate{ID: 1, From: "open", Phase: Phase{Name: "exclusive", Locks: WholeCluster}})
	finished := operate(t, exclusive, OperationUpdate{ID: 1, From: "exclusive", Outcome: OutcomeDone})
	if !started.Admits(ToPlan) || exclusive.Admits(ToFailOver) || !finished.Admits(ToPlan) {
		t.Error("only the exclusive phase may block")
	}
	for rule, c := range map[string]struct {
		rec    *Record
		update OperationUpdate
	}{
		"the phase has changed":         {exclusive, OperationUpdate{ID: 1, From: "open", Outcome: OutcomeCanceled}},
		"the operation has ended":       {finished, OperationUpdate{ID: 1, From: "exclusive", Outcome: OutcomeFailed}},
		"the phase forbids other kinds": {exclusive, OperationUpdate{Kind: "y", Phase: openPhase}},
	} {
		if _, err := Transition(c.rec, Command{Operate: &StateChange{Operation: &c.update}}); !errors.Is(err, ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", rule, err)
		}
	}
}

func TestTheHistoryOfOperationsIsBoundedAndKeepsActiveOnes(t *testing.T) {
	rec := operate(t, &Record{Format: RecordFormat}, OperationUpdate{Kind: "slow", Phase: openPhase})
	for range 2 * maxFinishedOperations {
		rec = operate(t, rec, OperationUpdate{Kind: "fast", Phase: openPhase})
	}
	if len(rec.Operations) != maxFinishedOperations+2 || rec.ActiveOperation("slow") == nil ||
		rec.ActiveOperation("fast").ID != rec.LastOperation || rec.Operations[1].Outcome != OutcomeSuperseded {
		t.Errorf("%d operations, active: %+v", len(rec.Operations), rec.ActiveOperations())
	}
}

func TestTheLastStepOfAnOperationEndsWithIt(t *testing.T) {
	running := &Record{Format: RecordFormat, Run: &Run{ID: 1, Steps: []RunStep{{ID: "last", State: StepPending}}}}
	finish := StateChange{Operation: &OperationUpdate{ID: 1, From: "open", Outcome: OutcomeDone}}
	rec, err := Transition(operate(t, running, OperationUpdate{Kind: "x", Phase: openPhase}),
		Command{At: time.Unix(5, 0), BeginStep: &BeginStep{Step: "last", Change: finish}})
	if err != nil {
		t.Fatal(err)
	}
	if s := rec.Run.Steps[0]; s.State != StepDone || !s.Finished.Equal(rec.Operations[0].Finished) {
		t.Errorf("step %+v of %+v", s, rec.Operations[0])
	}
}
