package failover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// spoolBacklog is the replay backlog, in WAL segments, above which a spool is used. Creating a spool takes about as
	// long as replaying a segment, and so does ending the spool.
	spoolBacklog = 4
	// spoolTimeout is how long PostgreSQL may fail to stream from its spool.
	spoolTimeout = 5 * time.Second
)

// exceedsSpoolBacklog reports whether a node's replay backlog justifies a spool. The result is false while the node has
// not reported its segment size.
func exceedsSpoolBacklog(backlog pg.Bytes, r state.Report) bool {
	return r.Data.SegmentSize != 0 && backlog > spoolBacklog*r.Data.SegmentSize
}

// beginSpools gives the lagging followers of a new primary a spool, if too few others can confirm its commits. It
// modifies the assignments in cmd.
//
// PostgreSQL connects to a new primary only after it has replayed its own WAL. With a spool, the standby's ramd
// receives and confirms the new WAL meanwhile. No spool begins during a major upgrade.
func beginSpools(rec *state.Record, obs state.Observed, cmd *state.CompleteFailover) {
	if cmd.Sync == nil {
		return // the old primary continues its timeline
	}
	if rec.Upgrade != nil {
		return
	}
	in := cmd.Decision.Input
	confirming := 0
	var lagging []*state.Assignment
	for i := range cmd.Assignments {
		a := &cmd.Assignments[i]
		if a.Node == cmd.Node || !slices.Contains(cmd.Sync.Members, a.Node) {
			continue // the new primary's commits do not wait for this node
		}
		if a.StopReceiver {
			continue // an operator has stopped the node's replication
		}
		switch n := candidateNamed(in, a.Node); {
		case n.NeedsRewind, n.Replay != "", a.Data.Spooled():
			// The node confirms nothing soon, and a new spool would not change that.
		case !exceedsSpoolBacklog(n.Unreplayed, obs.Nodes[a.Node].Report):
			// The node has little or nothing to replay, and so connects to the new primary soon.
			confirming++
		case n.Promised && !n.CatchingUp:
			// The spool begins within the standby's WAL. If that WAL were incomplete, the spool would confirm a gap
			// (S2).
			lagging = append(lagging, a)
		}
	}
	if confirming >= cmd.Sync.K {
		return
	}
	for _, a := range lagging {
		n, _ := rec.Spec.Node(a.Node)
		from := spoolStart(obs.Nodes[a.Node].Report, obs.Nodes[cmd.Node].Report.Server)
		a.Data.State = state.DataSpooled
		a.Duty.Follow.Spool = state.Spool{Timeline: cmd.Timeline, From: from, Limit: n.MaxStoredWAL()}
	}
}

// spoolStart returns state.Spool.From. PostgreSQL requests the segment in which its last, incomplete record begins, so
// the spool must have that segment.
func spoolStart(standby state.Report, chosen pg.Server) pg.LSN {
	end := standby.Server.LSN
	if end >= chosen.ReplayLSN {
		// The standby has as much WAL as the chosen node, so the record begins where that node's replay has ended.
		return chosen.ReplayLSN
	}
	// The record is assumed to be shorter than a segment. If it is longer, the spool is abandoned.
	return max(end-pg.LSN(standby.Data.SegmentSize), min(end, chosen.OldestWAL))
}

// advanceSpools returns the change that seals or ends spools, or nil.
//
// Assignment.Data.Spooled is true before and after the seal, and Assignment.Spools only before it. A spool's Confirmed
// is an upper bound: zero only if it is known to have confirmed nothing, and pg.UnknownLSN if it may have lost WAL.
func advanceSpools(rec *state.Record, obs state.Observed) *state.StateChange {
	var list []state.Assignment
	for name := range rec.Assignments {
		if !rec.Assignments[name].Data.Spooled() {
			continue
		}
		if a := advanceSpool(rec, obs, name); !a.Equal(rec.Assignments[name]) {
			a.Serial++
			list = append(list, a)
		}
	}
	if len(list) == 0 {
		return nil
	}
	slices.SortFunc(list, func(a, b state.Assignment) int { return strings.Compare(a.Node, b.Node) })
	return &state.StateChange{Revision: rec.Revision, Assignments: list}
}

// advanceSpool returns the assignment of a node with the next state of its spool, which holds the WAL that ramd has
// received and confirmed in place of a lagging standby. A spool is first sealed, so that it receives no more WAL. It
// then ends once PostgreSQL has replayed it, or is abandoned. The assignment is unchanged if no step is due.
func advanceSpool(rec *state.Record, obs state.Observed, node string) state.Assignment {
	view := obs.Nodes[node]
	a := rec.Assignments[node]
	report := view.Report
	if !view.HasCurrentSpool(a) {
		// The positions of a sealed spool are final only under the assignment that has sealed it.
		return a
	}
	if a.Spools() {
		// The spool still receives WAL. It is sealed once it is no longer needed, or cannot help.
		backlog := report.Server.ReplayLSN.Behind(report.Spool.End)
		caughtUp := view.Running() && !report.Server.Replaying() && !exceedsSpoolBacklog(backlog, report)
		if caughtUp || cannotReplaySpool(a, report) || othersConfirm(rec, obs) {
			a.Duty.Follow.Spool = state.Spool{} // seals the spool
		}
		return a
	}

	// The spool is sealed. If it is abandoned, the node lacks WAL that it may have confirmed, so the node's promise
	// does not count until it has caught up (S2).
	switch {
	case report.Spool.Confirmed == 0:
		// No commit depends on the spool.
		a.Data.State = state.DataComplete
	case report.HasReplayedSpool() && report.Spool.Confirmed <= report.Spool.End:
		// PostgreSQL has all WAL that the spool has confirmed.
		a.Data.State = state.DataComplete
	case report.HasReplayedSpool():
		// The spool may have lost WAL that it has confirmed.
		a.AbandonSpool()
	case cannotReplaySpool(a, report) && mayAbandonSpool(rec, obs):
		// The standby needs a repair, and a working primary has the spool's WAL or an operator accepts its loss.
		a.AbandonSpool()
	}
	return a
}

// cannotReplaySpool reports whether a standby needs a repair before it could replay its spool, the WAL that its ramd
// has received for it.
func cannotReplaySpool(a state.Assignment, r state.Report) bool {
	switch {
	case r.Problem != nil && r.Server.State != pg.ServerRunning:
		return true // the agent fails to get the server running
	case r.NotStreamingFor > spoolTimeout:
		return true // the server does not stream from the spool
	case r.Data.State != pg.DirCluster, r.Data.Generation < a.Data.Generation:
		return true // the data directory is missing, or is about to be replaced
	case r.Data.WasPrimary(), isCopied(r):
		return true // the data directory is no longer that of the standby for which the spool was begun
	case r.Server.StuckAtDamage():
		// The replay cannot get past damaged WAL.
		return true
	}
	// The agent restarts a stuck standby only once, which StuckRestart records.
	return r.Server.ReplayStuck() && r.StuckRestart != nil
}

// mayAbandonSpool reports whether the WAL in a spool is not needed: a working primary has it, or an operator has
// accepted its loss.
func mayAbandonSpool(rec *state.Record, obs state.Observed) bool {
	if rec.Failover != nil {
		return rec.Failover.AcceptLoss
	}
	failure, _ := liveness.PrimaryFailure(rec, obs)
	return failure == "" && liveness.RunsAsAssignedPrimary(rec, obs)
}

// othersConfirm reports whether the primary could commit without any spool.
func othersConfirm(rec *state.Record, obs state.Observed) bool {
	set := rec.Sync.Current
	confirming := 0
	for _, name := range set.Members {
		if !rec.Assignments[name].Data.Spooled() && obs.Nodes[rec.Primary].Report.Server.ConfirmedBy(name) {
			confirming++
		}
	}
	return rec.Sync.Settled() && confirming >= set.K
}

// spoolPosition is like standbyPosition, for a standby with a spool: WAL that its ramd has received in place of
// PostgreSQL. The position is the end of the spool.
func spoolPosition(view state.NodeView, a state.Assignment) (state.Position, positionProgress) {
	spool := view.Report.Spool
	switch {
	case !view.HasCurrentSpool(a), a.Spools():
		return state.Position{}, positionExpected // the position is final only once the node has sealed its spool
	case spool.End == pg.UnknownLSN:
		return state.Position{}, positionUnavailable
	case spool.Confirmed == pg.UnknownLSN && !cannotReplaySpool(a, view.Report):
		return state.Position{}, positionExpected // the server may have more
	}
	return state.Position{Timeline: spool.Timeline, LSN: spool.End}, positionFinal
}

// anySpools reports whether a spool receives the primary's WAL.
func anySpools(rec *state.Record) bool {
	return slices.ContainsFunc(rec.Sync.Current.Members, func(name string) bool { return rec.Assignments[name].Spools() })
}

// expectSpoolReplay changes a candidate in a prediction to its state after its spool has ended. A spool is WAL that the
// node's ramd has received and confirmed in place of PostgreSQL.
func expectSpoolReplay(rec *state.Record, r state.Report, n *state.Candidate) {
	n.Spooled = false
	switch a := rec.Assignments[n.Node]; {
	case !a.Data.Spooled(), r.Spool == nil, r.Spool.Confirmed == 0:
		// No spool is known to have confirmed WAL for the node.
	case r.Spool.Confirmed == pg.UnknownLSN, cannotReplaySpool(a, r):
		// The spool may have lost WAL, or cannot be replayed. It will be abandoned, and the node may then lack writes
		// that it has confirmed.
		n.CatchingUp = true
	default:
		// PostgreSQL will replay the whole spool.
		n.Timeline = max(n.Timeline, r.Spool.Timeline)
		n.LSN = max(n.LSN, r.Spool.End)
	}
}

// PauseBlocker returns why the cluster should not be paused now, or an empty string. After a failover, a lagging
// standby may stream from a spool, in which its ramd receives the primary's WAL. During a pause, that standby cannot
// return from its spool to the primary. That matters only if a running primary needs the standby for its commits.
func PauseBlocker(rec *state.Record, obs state.Observed) string {
	if !liveness.RunsAsAssignedPrimary(rec, obs) || othersConfirm(rec, obs) {
		return ""
	}
	for _, name := range rec.Sync.Current.Members {
		if rec.Assignments[name].Data.Spooled() && obs.Nodes[name].Running() {
			return fmt.Sprintf("commits depend on node %s, which is still replaying WAL after a failover and could not "+
				"reconnect during a pause: pause when ramctrl status shows a healthy standby", name)
		}
	}
	return ""
}
