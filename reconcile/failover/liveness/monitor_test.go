package liveness_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// If the timeout included a slow shutdown of the old primary, the standbys would have no time left to promise, and the
// switchover would choose the old primary again.
func TestPromiseTimeoutExcludesShutdown(t *testing.T) {
	var m liveness.Monitor
	stopping := &state.Record{Term: 2, Failover: &state.Failover{OldPrimary: "a", Phase: state.PhaseDrain}}
	requested := &state.Record{Term: 2, Failover: &state.Failover{OldPrimary: "a"}}
	begun := time.Now()
	for _, observe := range []struct {
		rec                *state.Record
		after              time.Duration
		failover, promises time.Duration
	}{
		{stopping, 0, 0, 0},
		{stopping, 10 * time.Second, 10 * time.Second, 0},
		{requested, 11 * time.Second, 11 * time.Second, 0},
		{requested, 13 * time.Second, 13 * time.Second, 2 * time.Second},
	} {
		if p := m.Health(observe.rec, begun.Add(observe.after), 0, 0); p.FailoverFor != observe.failover || p.PromisesRequestedFor != observe.promises {
			t.Errorf("after %s: failover for %s, promises requested for %s; want %s and %s", observe.after, p.FailoverFor, p.PromisesRequestedFor, observe.failover, observe.promises)
		}
	}
}

// The old primary gets a new assignment then. With an expired timeout, a standby would be chosen before that node has
// reported again, even if the operator has requested it.
func TestPromiseTimeoutBeginsAgainIfASwitchoverBecomesAFailover(t *testing.T) {
	var m liveness.Monitor
	begun := time.Now()
	waitedFor := func(kind state.FailoverKind, after time.Duration) time.Duration {
		rec := &state.Record{Term: 2, Failover: &state.Failover{Kind: kind, OldPrimary: "a"}}
		return m.Health(rec, begun.Add(after), 0, 0).PromisesRequestedFor
	}
	waitedFor(state.KindSwitchover, 0)
	waitedFor(state.KindFailover, time.Minute)
	if got := waitedFor(state.KindFailover, time.Minute+time.Second); got != time.Second {
		t.Errorf("promises requested for %s, want 1s", got)
	}
}
