package leader

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// diskTestLimit is the time after which a test of the disks is repeated, because its connections may have been lost.
const diskTestLimit = 30 * time.Second

// diskTestFormat is the first format in which every node performs test writes.
const diskTestFormat = 8

// isSlow reports whether a node's server has stopped responding to its agent.
func isSlow(r state.Report) bool { return r.UnresponsiveFor > 0 || r.UnknownFor > 0 }

// watchDisks tests the standbys' disks while the primary is slow, until ctx is done. The leader's loop cannot do so, because
// the same stall blocks it in any Raft commit.
func (l *Leader) watchDisks(ctx context.Context, o *observer) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-o.slow:
		}
		rec := l.cfg.Store.Record()
		if rec.Format < diskTestFormat {
			continue // the only standby with working disks may be one that cannot show that
		}
		obs := o.observed(rec)
		if isSlow(obs.Nodes[rec.Primary].Report) && o.disks.Begin(time.Now()) {
			completed := l.flushAnyStandby(ctx, rec, obs)
			o.disks.End(time.Now(), rec.Timeouts().Lease, completed)
		}
	}
}

// flushAnyStandby returns when a promotable standby has completed a test write, or all have failed. It returns false if it
// has timed out.
func (l *Leader) flushAnyStandby(ctx context.Context, rec *state.Record, obs state.Observed) bool {
	ctx, cancel := context.WithTimeout(ctx, max(diskTestLimit, rec.Timeouts().Lease))
	defer cancel()
	var writes sync.WaitGroup
	for _, n := range rec.DataNodes() {
		if n.Name == rec.Primary || !rec.Topology().MayPromote(n) || !obs.Nodes[n.Name].Reachable {
			continue
		}
		writes.Go(func() {
			if l.cfg.FlushDisks(ctx, n.Name) == nil {
				cancel()
			}
		})
	}
	writes.Wait()
	return !errors.Is(ctx.Err(), context.DeadlineExceeded)
}
