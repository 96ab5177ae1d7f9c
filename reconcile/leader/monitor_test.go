package leader

import (
	"context"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

type silentPeers struct{}

func (silentPeers) LastHeartbeat(string) (time.Duration, pg.LSN) { return 0, 0 }

func (silentPeers) ProbePrimary(context.Context, string, state.Upstream) (bool, error) {
	return false, nil
}

func (silentPeers) RevokeLeases(context.Context, string, uint64) error { return nil }

// If the timeout included a slow shutdown of the old primary, the standbys would have no time left to promise, and the
// switchover would choose the old primary again.
func TestPromiseTimeoutExcludesShutdown(t *testing.T) {
	m := &primaryMonitor{peers: silentPeers{}}
	stopping := &state.Record{Term: 2, Failover: &state.Failover{OldPrimary: "a", StoppingOldPrimary: true}}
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
		if p := m.health(observe.rec, begun.Add(observe.after)); p.FailoverFor != observe.failover || p.PromisesRequestedFor != observe.promises {
			t.Errorf("after %s: failover for %s, promises requested for %s; want %s and %s", observe.after, p.FailoverFor, p.PromisesRequestedFor, observe.failover, observe.promises)
		}
	}
}
