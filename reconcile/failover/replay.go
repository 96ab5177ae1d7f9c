package failover

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// awaitReplay postpones the choice of a standby until it has replayed its WAL. A standby that was stuck may never
// finish, so the old primary is restarted instead as soon as that is safe.
func (c *chooser) awaitReplay() {
	n, promised := c.promiseOf(c.decision.Chosen)
	old := c.in.OldPrimary
	wasStuck := n.Replay != ""
	replayed := n.Unreplayed == 0 && !wasStuck
	restartLosesNothing := old.Restartable() && c.rule.Old.WAL >= promotion.Acknowledged
	switch {
	case !promised, replayed:
		// No standby was chosen, or it has nothing left to replay.
		return
	case !wasStuck:
		c.wait("node %s must replay %s of WAL before it can be promoted", n.Node, n.Unreplayed.Human())
	case c.in.WaitedFor >= c.in.WaitLimit && restartLosesNothing:
		c.restartOld(fmt.Sprintf("WAL replay was stuck on node %s, and has not finished since its restart", n.Node))
		return
	default:
		c.wait("node %s is being restarted because its WAL replay was stuck, and must replay its WAL before it can be "+
			"promoted; if this persists, see its server log, or start node %s", n.Node, old.Node)
	}
	c.decision.AwaitReplay = n.Node
}

// setReplay adds the replay state of its server to a candidate.
func setReplay(c *state.Candidate, rec *state.Record, r state.Report) {
	server := r.Server
	// The agent kills and restarts a stuck standby once, which Detaches reports for this failover.
	restarted := r.StuckRestart.Detaches(rec.Assignments[c.Node])
	switch {
	case server.ReplayStuck() && restarted:
		c.Replay = state.ReplayStuckAgain
	case server.ReplayStuck():
		c.Replay = state.ReplayRestarting
	}
	c.DamagedUpTo = rec.Assignments[c.Node].DamagedUpTo(server)
	if c.Damaged() {
		c.LSN = server.ReplayLSN // a promotion would end at the damage
	} else if server.ReplayPending {
		c.Unreplayed = server.ReplayLSN.Behind(server.LSN)
	}
}

// isRestartingStuck reports whether a detached standby was killed because its replay was stuck, and cannot yet report
// the end of its WAL as other standbys do.
func isRestartingStuck(assigned state.Assignment, r state.Report) bool {
	return r.StuckRestart.Detaches(assigned) && (!r.Server.AllWALRead || !r.HasFinished(assigned))
}

// hasRestartedWithoutSession reports whether a standby that accepts no connections was killed after its upstream had
// been removed from its files, and has found the end of its WAL since.
func hasRestartedWithoutSession(assigned state.Assignment, r state.Report) bool {
	return r.StuckRestart.Detaches(assigned) && r.Server.AwaitsSnapshot() && r.Server.AllWALRead
}

// requestReplay sets Replay.Finish in a node's assignment. The flag was not set when the failover began, because the
// node was not promotable then.
func requestReplay(rec *state.Record, node string) *state.BeginFailover {
	a := rec.Assignments[node]
	a.Serial++
	a.Duty.Replay.Finish = true
	return &state.BeginFailover{Term: rec.Term, Failover: *rec.Failover, Assignments: []state.Assignment{a}}
}
