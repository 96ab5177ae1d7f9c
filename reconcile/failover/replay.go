package failover

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// negligibleBacklog is an amount of unreplayed WAL that takes milliseconds to replay. Until FailoverInput.WaitLimit has
// passed, such a backlog does not break a tie; otherwise the timing of two reports would override the priorities in the
// spec.
const negligibleBacklog = pg.MB

// backlog returns the unreplayed WAL of n for the order of preference, or zero if it is negligible.
func (c *chooser) backlog(n state.Candidate) pg.Bytes {
	if n.Unreplayed <= negligibleBacklog && c.in.WaitedFor < c.in.WaitLimit {
		return 0
	}
	return n.Unreplayed
}

// awaitReplay postpones the choice of a standby until it has replayed its WAL. Only replay proves that the WAL is intact:
// a promotion ends recovery at the first invalid record, and reports no error. A standby that was stuck may never
// finish, so the old primary is restarted instead as soon as that is safe.
func (c *chooser) awaitReplay() {
	n, promised := c.promiseOf(c.decision.Chosen)
	if !promised || n.Unreplayed == 0 && n.Replay == "" {
		return
	}
	c.decision.Chosen, c.decision.PossibleLoss = "", ""
	old := c.in.OldPrimary
	switch {
	case n.Replay == "":
		c.decision.AwaitReplay = n.Node
		c.wait("node %s must replay %s of WAL before it can be promoted", n.Node, n.Unreplayed.Human())
	case c.in.WaitedFor >= c.in.WaitLimit && c.canRestartOldPrimary() && old.WAL.State == state.WALComplete:
		c.choose(old.Node, fmt.Sprintf("WAL replay was stuck on node %s, and has not finished since its restart", n.Node))
	default:
		c.decision.AwaitReplay = n.Node
		c.wait("node %s is being restarted because its WAL replay was stuck, and must replay its WAL before it can be "+
			"promoted; if this persists, see its server log, or start node %s", n.Node, old.Node)
	}
}

// covers reports whether the standby best is known to have all WAL that n may have acknowledged.
func covers(best, n state.Candidate) bool {
	if n.Damaged() {
		// After a restart, a standby reports the timeline on which replay has stopped. The WAL beyond the damage can be
		// on a later timeline, so a higher timeline does not prove that best has that WAL.
		n.Timeline, n.LSN = max(n.Timeline, best.Timeline), max(n.LSN, n.DamagedUpTo)
	}
	return best.CanBeChosen() && !best.Damaged() && !n.IsAheadOf(best)
}

// hasAcknowledged reports whether the writes that n has acknowledged are still available: on n itself or, if its WAL is
// damaged, on the best standby. Otherwise its promise proves nothing about them.
func (c *chooser) hasAcknowledged(n state.Candidate) bool {
	return !n.Damaged() || covers(c.promised[0], n)
}

// setReplay adds the replay state of its server to a candidate.
func setReplay(c *state.Candidate, rec *state.Record, r state.Report) {
	server := r.Server
	restarted := r.StuckRestart.Detaches(rec.Assignments[c.Node])
	switch {
	case server.ReplayStuck() && restarted:
		c.Replay = state.ReplayStuckAgain
	case server.ReplayStuck():
		c.Replay = state.ReplayRestarting
	}
	if c.DamagedUpTo = rec.Assignments[c.Node].DamagedUpTo(server); c.Damaged() {
		c.LSN = server.ReplayLSN
	} else if server.ReplayPending {
		c.Unreplayed = server.ReplayLSN.Behind(server.LSN)
	}
}

// isRestartingStuck reports whether a detached standby was killed because its replay was stuck, and cannot yet report
// the end of its WAL as other standbys do.
func isRestartingStuck(assigned state.Assignment, r state.Report) bool {
	return r.StuckRestart.Detaches(assigned) && (!r.Server.AllWALRead || !r.HasFinished(assigned))
}

// requestReplay sets Replay.Finish in a node's assignment. The flag was not set when the failover began, because the
// node was not promotable then.
func requestReplay(rec *state.Record, node string) *state.BeginFailover {
	a := rec.Assignments[node]
	a.Serial++
	a.Duty.Replay.Finish = true
	return &state.BeginFailover{Term: rec.Term, Failover: *rec.Failover, Assignments: []state.Assignment{a}}
}
