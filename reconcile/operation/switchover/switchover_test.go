package switchover_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOutcomes(t *testing.T) {
	for _, c := range []struct {
		rule string
		kind state.FailoverKind
		// stopped are the hosts that fail when the operation has started.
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
		err := w.Operate(func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
			return switchover.Start(rec, c.kind, "c", failover.Consent{}), nil
		})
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
	rec := reconciletest.Apply(t, w.Record, state.Command{Operate: new(switchover.Start(w.Record, state.KindSwitchover, "", failover.Consent{}))})
	rec.Term++
	if _, next := decide(t, rec, w.Observed(), ten); next.Operations[0].Outcome != state.OutcomeSuperseded {
		t.Errorf("got operations %+v, want the switchover superseded", next.Operations)
	}
}

func TestAFailoverThatWaitsIsReportedAsBlocked(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := reconciletest.Apply(t, w.Record, state.Command{Operate: new(switchover.Start(w.Record, state.KindFailover, "", failover.Consent{}))})
	for waited, problems := range map[time.Duration]int{time.Second: 0, time.Minute: 1} {
		obs := w.Observed()
		obs.Primary.PromisesRequestedFor = waited
		if blocked := reconcile.Diff(rec.Spec, rec, obs).Blocked; len(blocked) != problems {
			t.Errorf("after %s: %+v", waited, blocked)
		}
	}
}
