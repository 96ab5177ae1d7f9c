package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// leaderFollower informs the other parts of this node when the Raft leader or the primary changes.
type leaderFollower struct {
	node       string
	record     func() *state.Record
	raft       *raftstore.Store
	lastLeader *lastLeader
	voter      *voter
	reportNow  func()
}

// leaderSeen returns when this voter last observed a Raft leader, or the zero time if unknown.
func (f leaderFollower) leaderSeen() time.Time {
	now := time.Now()
	if !slices.Contains(f.voter.Names(), f.node) {
		return now // a non-voter may be partitioned for long, or may not have joined yet
	}
	return f.lastLeader.lastSeen(now)
}

// followLeader makes the agent report to each new leader immediately, and keeps the voter informed of the current
// leader and primary.
func (f leaderFollower) followLeader(ctx context.Context) error {
	for {
		changed := f.raft.Changed()
		name, _, ok := f.raft.Leader()
		f.lastLeader.update(name, time.Now())
		if ok && f.voter.setLeader(name) {
			f.reportNow()
		}
		rec := f.record()
		f.voter.heartbeats.SetPrimary(rec.Primary, rec.Term)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
