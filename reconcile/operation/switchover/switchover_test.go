package switchover_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOutcomes(t *testing.T) {
	for _, c := range []struct {
		rule string
		kind state.FailoverKind
		// stopped are the hosts that fail when the term has changed.
		stopped        string
		outcome        state.Outcome
		phase, message string
	}{
		{"the old primary rejoins", state.KindSwitchover, "", state.OutcomeDone, "rejoin", "node c accepts writes as the primary of term 2"},
		{"the old primary is lost", state.KindFailover, "a", "", "rejoin", "node c accepts writes as the primary of term 2"},
		{"the target is lost", state.KindSwitchover, "c", state.OutcomeFailed, "", "node b became the primary instead of node c"},
		{"all standbys are lost", state.KindSwitchover, "b c", state.OutcomeFailed, "", "node a is the primary again"},
	} {
		w := reconciletest.ConvergedWorld(t, "a b c v(witness) w(witness)")
		err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return switchover.Start(rec, obs, c.kind, "c", failover.Consent{}), nil
		})
		for i := 0; i < 1000 && err == nil && w.Record.Failover == nil; i++ {
			err = w.Run(1, 0)
		}
		for _, host := range strings.Fields(c.stopped) {
			w.InjectFault(sim.HostDies, host)
		}
		if err := errors.Join(err, w.Run(3000, 0)); err != nil {
			t.Fatal(err)
		}
		op := w.Record.Operations[0]
		if op.Outcome != c.outcome || !strings.HasPrefix(op.Phase.Name, c.phase) || !strings.Contains(op.Message, c.message) {
			t.Errorf("%s: %q in phase %s: %s", c.rule, op.Outcome, op.Phase.Name, op.Message)
		}
	}
}

func TestAnOperationIsSupersededByALaterTerm(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := reconciletest.Apply(t, w.Record, state.Command{Operate: new(switchover.Start(w.Record, w.Observed(), state.KindSwitchover, "", failover.Consent{}))})
	rec.Term++
	if _, next := decide(t, rec, w.Observed(), ten); next.Operations[0].Outcome != state.OutcomeSuperseded {
		t.Errorf("got operations %+v, want the switchover superseded", next.Operations)
	}
}

func TestAFailoverThatWaitsIsReportedAsBlocked(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := reconciletest.Apply(t, w.Record, state.Command{Operate: new(switchover.Start(w.Record, w.Observed(), state.KindFailover, "", failover.Consent{}))})
	for waited, problems := range map[time.Duration]int{time.Second: 0, time.Minute: 1} {
		obs := w.Observed()
		obs.Primary.PromisesRequestedFor = waited
		if blocked := planner.Diff(rec.Spec, rec, obs).Blocked; len(blocked) != problems {
			t.Errorf("after %s: %+v", waited, blocked)
		}
	}
}

func TestAPreparedSwitchoverWaitsForALaggingSuccessor(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	start := switchover.Start(w.Record, w.Observed(), state.KindSwitchover, "b", failover.Consent{})
	rec := reconciletest.Apply(t, w.Record, state.Command{At: ten, Operate: &start})
	lagging := w.Observed()
	primary := lagging.Nodes["a"]
	primary.Report.Server.LSN += 1 << 30
	lagging.Nodes["a"] = primary

	begin, rec := decide(t, rec, lagging, ten)
	if begin != nil || !rec.Operations[0].InProgress() {
		t.Fatalf("with lag: began %t, operation %+v", begin != nil, rec.Operations[0])
	}
	begin, resumed := decide(t, rec, w.Observed(), ten.Add(time.Second))
	if begin == nil {
		t.Error("the switchover does not begin when the successor has caught up")
	}
	if op := resumed.Operations[0]; !op.PhaseAborted(0) || op.PhaseAborted(1) {
		t.Errorf("want an interrupted preparation and a completed wait: %+v", op.History)
	}
	_, rec = decide(t, rec, lagging, ten.Add(time.Hour))
	if op := rec.Operations[0]; op.Outcome != state.OutcomeFailed || !strings.Contains(op.Message, "behind") {
		t.Errorf("with lasting lag: %+v", op)
	}
}

func TestASwitchoverWaitsForAShutdownThatMakesProgress(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	begin := failover.BeginRequested(w.Record, state.KindSwitchover, "b", failover.Consent{})
	rec := reconciletest.Apply(t, w.Record, state.Command{BeginFailover: begin})
	for sinceProgress, wantWait := range map[time.Duration]bool{0: false, time.Second: true, time.Minute: false} {
		obs := w.Observed()
		obs.Primary.FailoverFor = time.Hour
		old := obs.Nodes["a"]
		old.Report.Activity = &state.Activity{Step: state.StepFailover, For: time.Hour, SinceProgress: sinceProgress}
		obs.Nodes["a"] = old
		if waits := failover.Decide(rec, obs).Begin == nil; waits != wantWait {
			t.Errorf("%s after the last progress: waits = %t", sinceProgress, waits)
		}
	}
}
