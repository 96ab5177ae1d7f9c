package failover

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// awaitReplay postpones the choice of a standby until it has replayed its WAL. A standby that was stuck may never
// finish, so the old primary is restarted instead as soon as that is safe.
//
// Only replay proves that WAL is intact: a promotion ends recovery at the first invalid record, without an error.
func (c *chooser) awaitReplay() {
	n, promised := c.promiseOf(c.decision.Chosen)
	if !promised {
		return // no standby was chosen
	}
	wasStuck := n.Replay != ""
	if !wasStuck {
		if n.Unreplayed != 0 {
			c.wait("node %s must replay %s of WAL before it can be promoted", n.Node, n.Unreplayed.Human())
			c.decision.AwaitReplay = n.Node
		}
		return
	}
	old := c.in.OldPrimary
	// From Acknowledged on, the old primary is known to have every acknowledged write.
	restartLosesNothing := old.Restartable() && c.rule.Old.WAL >= promotion.Acknowledged
	if c.timedOut() && restartLosesNothing {
		c.restartOld(fmt.Sprintf("WAL replay was stuck on node %s, and has not finished since its restart", n.Node))
		return
	}
	c.wait("node %s is being restarted because its WAL replay was stuck, and must replay its WAL before it can be "+
		"promoted; if this persists, see its server log, or start node %s", n.Node, old.Node)
	c.decision.AwaitReplay = n.Node
}

// setReplay adds the replay state of a node's server to its candidate: whether the replay is stuck, whether the WAL is
// damaged, and how much of it is left to replay.
func setReplay(c *state.Candidate, rec *state.Record, r state.Report) {
	server := r.Server
	assigned := rec.Assignments[c.Node]
	if server.ReplayStuck() {
		c.Replay = state.ReplayRestarting
		if r.StuckRestart.Detaches(assigned) {
			// The agent kills and restarts a stuck standby only once, and has done so in this failover.
			c.Replay = state.ReplayStuckAgain
		}
	}
	c.DamagedUpTo = assigned.DamagedUpTo(server)
	if c.Damaged() {
		c.LSN = server.ReplayLSN // a promotion would end at the damage
	} else if server.ReplayPending {
		c.Unreplayed = server.ReplayLSN.Behind(server.LSN)
	}
}

// isRestartingStuck reports whether a detached standby was killed because its replay was stuck, and cannot yet report
// the end of its WAL as other standbys do.
func isRestartingStuck(assigned state.Assignment, r state.Report) bool {
	if !r.StuckRestart.Detaches(assigned) {
		return false
	}
	reportsAsUsual := r.Server.AllWALRead && r.HasFinished(assigned)
	return !reportsAsUsual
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
