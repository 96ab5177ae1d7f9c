package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// oldPrimaryOf returns the state of the old primary of the failover in progress: whether it can still commit, whether
// it could be started again, and where its WAL ends.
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
		// The node runs as a standby on its own WAL, so neither a restart nor its last shutdown is of interest.
		reason := fmt.Sprintf("node %s replays its WAL before it begins a new timeline", name)
		old.WAL = state.WALCheck{State: state.WALBranching, Reason: reason}
		return old
	case neverPromoted(rec, obs):
		return old // the node is a standby, and is described as one of the candidates
	case data.OfAnotherNode(), rec.PredatesRestore(data):
		return old // this is not the data that the old primary wrote, so the state of that data is unknown
	}
	startable := isClusterData(rec, data) && !data.Rewinding
	// A node that has left the cluster cannot be assigned to start again.
	isMember := rec.Members[name].Name != ""
	old.DataIntact = old.Dead && startable && isMember
	if old.DataIntact {
		// A restart also requires that the node still has all WAL that it wrote.
		old.WAL = checkWAL(rec, obs)
	}
	if obs.Nodes[name].Report.ColdStart() && old.WAL.State != state.WALBehind {
		// The node's ramd has restarted, and has read the end of the WAL on disk. The last heartbeat may be much older.
		old.LSN = max(old.LSN, old.WAL.End.LSN)
	}
	stopped := old.Dead || shutDown(rec, obs)
	if stopped && data.ControlState == "shut down" && isLatestShutdown(rec, obs, old.WAL) {
		// The control file shows a clean shutdown, so its checkpoint is the last record of the old primary's WAL.
		old.ShutDownCleanly = true
		old.LSN = data.Checkpoint
		old.EndTimeline = data.Timeline
	}
	return old
}

// isLatestShutdown reports whether the shutdown checkpoint in the old primary's control file is the last record that
// the node ever wrote. The checkpoint is an older one if the disks have returned to the state after an earlier
// shutdown.
func isLatestShutdown(rec *state.Record, obs state.Observed, wal state.WALCheck) bool {
	if obs.Nodes[rec.Failover.OldPrimary].Report.ColdStart() {
		// The disks may come from a snapshot, so the comparison with the other nodes must have succeeded.
		proven := wal.State == state.WALComplete || wal.State == state.WALAcknowledged
		return proven && wal.End != state.Position{}
	}
	return wal.State != state.WALBehind
}

// isBranching reports whether the old primary is assigned to replay its WAL as a standby, and is able to.
func isBranching(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	if assigned.Duty.Kind != state.DutyBranch {
		return false
	}
	return view.Reachable && view.Report.Problem == nil && view.Report.Data.State != pg.DirAbsent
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

// shutDown reports whether the old primary is shutting down as assigned, or has done so.
//
// PostgreSQL marks its control file as shut down once all client sessions have exited and the last WAL record is on
// disk, while walsenders may still be running. The new primary may be chosen in any later stage of the exit, so the
// result must be the same in all of them.
func shutDown(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	assignedToShutDown := assigned.Draining() && assigned.Term == rec.Term
	if !assignedToShutDown {
		return false
	}
	if view.Freshness(assigned) != state.Current {
		return false // the observation may show an earlier stop of the server
	}
	server := view.Report.Server.State
	return server == pg.ServerStopping || server == pg.ServerStopped
}

// neverPromoted reports whether the old primary was replaced before its server was promoted, and so is a standby like
// the others. The result is also true for an old primary that has become a standby in order to begin a new timeline.
func neverPromoted(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	r := view.Report
	// A watermark (a WAL position in the cluster state) is recorded only for a primary that has been seen to accept
	// writes. Such a node is validly a standby again only if it was assigned to start as one on its own WAL, which
	// KeepsOwnHistory shows.
	if rec.PrimaryWatermark().Term != 0 && !assigned.KeepsOwnHistory() {
		return false // the node was promoted, whatever its data directory shows
	}
	// A transfer is assigned only to a node that was observed while detached. Its new serial does not undo that.
	if !observedWhileDetached(rec, assigned, view) && !assigned.FetchesWAL() {
		return false // the agent may have promoted the server since the observation
	}
	// Data.Standby shows only that standby.signal exists. WasPrimary uses the control file, which shows whether the
	// last server on the directory ran as a primary.
	hasStandbyData := r.Data.State == pg.DirCluster && r.Data.Standby && !r.Data.WasPrimary()
	acceptsNoWrites := r.Server.State == pg.ServerStopped || r.Server.Recovery
	return hasStandbyData && acceptsNoWrites
}

// confirmedDead reports whether the old primary's agent, which holds an assignment of the new term, has confirmed that
// its server cannot act as the primary: the server has stopped, or is a standby that has disconnected and found the end
// of its WAL.
func confirmedDead(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Failover.OldPrimary]
	assigned := rec.Assignments[rec.Failover.OldPrimary]
	report := view.Report
	if assigned.Term != rec.Term {
		return false // the node's assignment still belongs to its own term
	}
	if assigned.FetchesWAL() {
		// The node has promised before this transfer, and must do so again before any node is chosen.
		return view.RunsAsStandby()
	}
	if !view.Idle(assigned) {
		// An action in progress, or one for an earlier assignment, may have started the server since the observation.
		return false
	}
	server := report.Server
	if server.State == pg.ServerStopped {
		return true
	}
	// A server that was never promoted is started again as a standby. It counts as dead once it has disconnected, in
	// one of two ways. If it accepts no connections, its agent has killed and restarted it without an upstream.
	if hasRestartedWithoutSession(assigned, report) {
		return true
	}
	// Otherwise the running server has loaded a configuration without an upstream.
	runsAsStandby := server.State == pg.ServerRunning && server.Recovery
	detached := assigned.Detached() && report.HasLoaded(assigned) && report.HasFinished(assigned)
	return runsAsStandby && detached && server.AllWALRead
}
