package daemon

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// reopener ends a membership when Raft must be reopened with other timeouts.
type reopener struct {
	start         Start
	store         statestore.Store
	raft          *raftstore.Store
	currentReport func() state.Report
	log           zerolog.Logger
	// opened are the timeouts with which raft was opened.
	opened raftstore.Timeouts
}

// reopenPause staggers the nodes when they reopen Raft after a change of failover.detect.
const reopenPause = 3 * time.Second

// awaitNewTimeouts returns errOldTimeouts when the spec requires different Raft timeouts. Raft must then be reopened,
// because hashicorp/raft cannot change all of its timeouts at run time. The nodes take turns to preserve a quorum, and
// each waits until it has no work. For PostgreSQL the effect is the same as a restart of ramd.
func (r reopener) awaitNewTimeouts(ctx context.Context) error {
	for {
		changed := r.store.Changed()
		rec := r.store.Record()
		if raftTimeouts(r.start.Spec, rec) == r.opened {
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
				continue
			}
		}
		// The nodes take their turns in the order of their names.
		turn := slices.Index(slices.Sorted(maps.Keys(rec.Members)), r.start.Node.Name) + 1
		if !clock.Sleep(ctx, time.Duration(turn)*reopenPause) {
			return nil
		}
		rec = r.store.Record()
		stillDiffer := raftTimeouts(r.start.Spec, rec) != r.opened
		// Reopening interrupts ramd's work, and must not add to an outage of the group. Otherwise the node waits for
		// another turn.
		if stillDiffer && r.currentReport().RamdIsIdle(rec) && r.raft.HasQuorum() {
			r.log.Info().Msg("failover.detect has changed: reopening Raft with new timeouts")
			return errOldTimeouts
		}
	}
}

// raftTimeouts returns timeouts based on spec.Failover.RaftTimeout. They are short so that Raft soon starts an election
// itself if the elections of voter.campaign produce no leader. The startup spec is used until the cluster state
// contains a spec.
func raftTimeouts(start *spec.Cluster, rec *state.Record) raftstore.Timeouts {
	heartbeat := cmp.Or(rec.Spec, start).Failover.RaftTimeout()
	return raftstore.Timeouts{Heartbeat: heartbeat, Election: heartbeat, Lease: heartbeat}
}

// failoverTimeouts returns the timeouts of the applied spec, or of the startup spec until there is one.
func failoverTimeouts(start *spec.Cluster, rec *state.Record) state.Timeouts {
	f := start.Failover
	return cmp.Or(rec.Timeouts(), state.Timeouts{Detect: f.Detect.Std(), Lease: f.Lease.Std()})
}
