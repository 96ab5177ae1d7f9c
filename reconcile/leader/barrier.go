package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// barrierTimeout limits a barrier, because an agent does not observe its host during an action, and an observation
	// may hang.
	barrierTimeout      = 5 * time.Second
	barrierPollInterval = 20 * time.Millisecond
)

// Epoch returns the epoch for the response to a report. It is zero if this node is not the leader.
func (l *Leader) Epoch() state.Epoch {
	o := l.observer.Load()
	if o == nil {
		return state.Epoch{}
	}
	return state.Epoch{Leadership: o.id, Number: o.epoch.Load()}
}

// Barrier is like Observed, but an observation in its result is state.Current only if it began after the call. It waits
// until the leader is ready to decide and no observation is state.Stale. It returns earlier if barrierTimeout
// expires, ctx ends or the leadership is lost.
//
// The barrier does not apply to the leader's own loop, so it never delays a failover.
func (l *Leader) Barrier(ctx context.Context) state.Observed {
	o := l.observer.Load()
	if o == nil {
		return state.Observed{}
	}
	// Agents stamp each observation with the latest epoch that they have received, so one with the new epoch began
	// after this call.
	epoch := state.Epoch{Leadership: o.id, Number: o.epoch.Add(1)}
	if l.cfg.PushEpoch != nil {
		for name := range l.cfg.Store.Record().Members {
			l.cfg.PushEpoch(name, epoch)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()
	for {
		passed := l.ReadyToDecide()
		rec := l.cfg.Store.Record()
		obs := l.Observed()
		for name, v := range obs.Nodes {
			v.Barrier = epoch
			obs.Nodes[name] = v
			passed = passed && v.Freshness(rec.Assignments[name]) != state.Stale
		}
		leadershipLost := l.observer.Load() != o
		if passed || leadershipLost || !clock.Sleep(ctx, barrierPollInterval) {
			return obs
		}
	}
}
