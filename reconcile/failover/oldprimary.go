package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// oldPrimaryOf returns the state of the old primary of the failover in progress.
func oldPrimaryOf(rec *state.Record, obs state.Observed) state.OldPrimary {
	name := rec.Failover.OldPrimary
	n, _ := rec.Spec.Node(name)
	data := obs.Nodes[name].Report.Data
	old := state.OldPrimary{
		Node: name, Zone: n.Zone, Reachable: obs.Nodes[name].Reachable, SwitchPoint: switchPoint(rec, name),
		LSN: max(obs.Primary.LSN, obs.Nodes[name].Report.Server.LSN),
	}
	old.Dead = confirmedDead(rec, obs)
	// The wait counts from when a majority of the voters stopped renewing the lease.
	old.LeaseExpired = obs.Primary.LeasesRevokedFor > liveness.RevocationWait(rec)
	old.RestartedBefore = liveness.RestartedInTerm(rec, rec.Term-1)
	switch {
	case isBranching(rec, obs):
		old.WAL = state.WALCheck{State: state.WALBranching, Reason: fmt.Sprintf("node %s replays its WAL before it begins a new timeline", name)}
		return old
	case neverPromoted(rec, obs):
		return old // it is one of the candidates
	case data.OfAnotherNode(), rec.PredatesRestore(data):
		return old // the state of the old primary's data is unknown
	}
	hasClusterData := data.State == pg.DirCluster && data.SystemID == rec.SystemID && !data.Rewinding
	// A node that has left the cluster cannot be assigned to start again.
	isMember := rec.Members[name].Name != ""
	old.DataIntact = old.Dead && hasClusterData && isMember
	if old.DataIntact {
		old.WAL = checkWAL(rec, obs)
	}
	// Its ramd has restarted, and has read the end of the WAL on its disk.
	if obs.Nodes[name].Report.ColdStart() && old.WAL.State != state.WALBehind {
		old.LSN = max(old.LSN, old.WAL.End.LSN) // its last heartbeat may be much older
	}
	stopped := old.Dead || shutDown(rec, obs)
	if stopped && data.ControlState == "shut down" && isLatestShutdown(rec, obs, old.WAL) {
		old.ShutDownCleanly = true
		old.LSN = data.Checkpoint
		old.EndTimeline = data.Timeline
	}
	return old
}

// isLatestShutdown reports whether the shutdown checkpoint of the old primary is the last record that it ever wrote. It
// is not if its disks have returned to the state after an earlier shutdown. That is possible after a start of its ramd
// (ColdStart), so the comparison with the other nodes must then have succeeded.
func isLatestShutdown(rec *state.Record, obs state.Observed, wal state.WALCheck) bool {
	r := obs.Nodes[rec.Failover.OldPrimary].Report
	if r.ColdStart() {
		proven := wal.State == state.WALComplete || wal.State == state.WALAcknowledged
		return proven && wal.End != state.Position{}
	}
	return wal.State != state.WALBehind
}

// isBranching reports whether the old primary is assigned to replay its WAL as a standby, and is able to.
func isBranching(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	isAble := view.Reachable && view.Report.Problem == nil && view.Report.Data.State != pg.DirAbsent
	return assigned.Duty.Kind == state.DutyBranch && isAble
}

// switchPoint returns where a primary's timeline branched off: the end of the node's WAL when it was chosen. It returns
// zero for the first primary, and if the decision is no longer stored.
func switchPoint(rec *state.Record, node string) pg.LSN {
	for _, d := range slices.Backward(rec.Decisions) {
		if n, isStandby := d.Input.Candidate(node); isStandby && d.Decision.Chosen == node {
			return n.LSN
		}
	}
	return 0
}

// shutDown reports whether the old primary is shutting down as assigned, or has done so. PostgreSQL marks its control
// file as shut down once all client sessions have exited and the last WAL record is on disk, while walsenders may still
// be running. The result must not change in a later stage of the exit, because the new primary may be chosen in any.
func shutDown(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	server := view.Report.Server.State
	drains := assigned.Draining() && assigned.Term == rec.Term && view.Freshness(assigned) == state.Current
	return drains && (server == pg.ServerStopping || server == pg.ServerStopped)
}

// neverPromoted reports whether the old primary was replaced before its server was promoted. It is
// then a standby like the others. So is an old primary that is to begin a new timeline.
func neverPromoted(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	r := view.Report
	// A watermark is recorded only for a primary that has been seen to accept writes.
	if rec.PrimaryWatermark().Term != 0 && !assigned.KeepsOwnHistory() {
		return false // it was promoted, whatever its data directory shows
	}
	detached := assigned.Detached() && assigned.Term == rec.Term && view.Freshness(assigned) == state.Current
	hasStandbyData := r.Data.State == pg.DirCluster && r.Data.Standby && !r.Data.WasPrimary()
	acceptsNoWrites := r.Server.State == pg.ServerStopped || r.Server.Recovery
	return detached && hasStandbyData && acceptsNoWrites
}

// confirmedDead reports whether the old primary's agent, which holds an assignment of the new term,
// has confirmed that no process of the old server is left.
func confirmedDead(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	report := view.Report
	if assigned.Term != rec.Term || !view.Idle(assigned) {
		// An action in progress, or one for an earlier assignment, may have started the server since.
		return false
	}
	// A server that was never promoted is started again as a standby, and may have promised.
	server := report.Server
	runsAsStandby := server.State == pg.ServerRunning && server.Recovery
	detached := assigned.Detached() && report.HasLoaded(assigned) && report.HasFinished(assigned)
	promised := runsAsStandby && detached && server.AllWALRead
	return server.State == pg.ServerStopped || promised || hasRestartedWithoutSession(assigned, report)
}
