package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// chooseByLease chooses the primary when synchronous replication was not active: in async mode, or while a sync set
// required no standby. The old primary may be the only node with an acknowledged write, and may still accept more
// writes. The old primary must therefore be fenced first, and max_lag bounds the loss.
func (c *chooser) chooseByLease() {
	old, mayCommit := c.in.OldPrimary, c.mayCommitWithoutLease()
	strict := c.in.Mode == spec.ModeQuorum && c.in.OnStandbyLoss != spec.OnStandbyLossDegrade && !c.in.AcceptLoss
	switch {
	case !c.oldPrimaryIsFenced():
		c.wait("the lease of node %s must expire, or its PostgreSQL must be confirmed stopped", old.Node)
	case mayCommit != "" && !c.in.AcceptLoss && c.expectsPromises():
		c.wait("%s", mayCommit)
	case mayCommit != "" && !c.in.AcceptLoss:
		c.wait("%s; PostgreSQL on node %s may run without a lease; %s", mayCommit, old.Node,
			c.promiseAdvice((*chooser).mayCommitWithoutLease))
	case strict && c.awaitsSuccessor():
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
	case strict && len(c.promised) > 0 && c.in.HasShutdownCheckpoint(c.promised[0]):
		c.choose(c.promised[0].Node, fmt.Sprintf("it has all WAL that node %s wrote before its clean shutdown", old.Node))
	case strict && len(c.promised) > 0 && c.hasAllOfUnpromoted(c.promised[0]):
		c.choose(c.promised[0].Node, fmt.Sprintf("nothing was written since node %s was chosen, because it was never promoted", old.Node))
	case strict && c.canRestartOldPrimary():
		c.choose(old.Node, "synchronous replication was not active, so only this node is sure to have every acknowledged write")
	case strict:
		c.wait("synchronous replication was not active, so only node %[1]s is sure to have every acknowledged write; "+
			"start node %[1]s, or accept data loss (ramctrl failover --accept-data-loss)", old.Node)
	case c.expectsPromises():
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
	case len(c.promised) == 0 || !c.promised[0].CanBeChosen():
		c.restartOldOrPromotePrevious("no standby can be promoted")
	case c.in.Kind == state.KindSwitchover && c.canRestartOldPrimary() && c.mayLackLastWAL(c.promised[0]):
		c.choose(old.Node, fmt.Sprintf("a switchover must lose nothing, and node %s, the standby with the most WAL, "+
			"may lack the last writes", c.promised[0].Node))
	case !c.in.AcceptLoss && c.exceedsMaxLag(c.promised[0]) != "":
		c.restartOldOrRequireLoss(c.exceedsMaxLag(c.promised[0]))
	case c.canRestartOldPrimary() && !old.RestartedBefore && c.in.Kind == state.KindFailover && c.in.Target == "" &&
		c.lag(c.promised[0]) > 0:
		c.choose(old.Node, "it has every acknowledged write and can be restarted")
	default:
		c.chooseDespiteLoss("synchronous replication was not active")
	}
}

// awaitsSuccessor reports whether a switchover should wait for a standby with all of the old primary's WAL, or for the
// requested target.
func (c *chooser) awaitsSuccessor() bool {
	if c.in.Kind != state.KindSwitchover || !c.expectsPromises() {
		return false
	}
	isAwaited := func(n state.Candidate) bool { return n.Node == c.in.Target && n.Reachable && !n.Promised }
	return !slices.ContainsFunc(c.promised, c.in.HasShutdownCheckpoint) || slices.ContainsFunc(c.in.Nodes, isAwaited)
}

// mayCommitWithoutLease describes the standbys that must disconnect before the old primary is certainly unable to
// commit. It returns an empty string if that is already certain.
//
// If a primary's ramd is stopped cleanly while every commit waits for standbys, PostgreSQL keeps running without a
// lease (see MayRunWithoutLease). The cluster state may since have moved to a sync set without standbys, but only a
// running ramd can apply that set. The sets that precede it therefore still count.
func (c *chooser) mayCommitWithoutLease() string {
	sets := c.in.SyncSets
	if i := slices.IndexFunc(sets, func(s state.SyncSet) bool { return s.K == 0 }); i >= 0 {
		sets = sets[:i]
	}
	if c.in.OldPrimary.Dead || len(c.in.PreviousSyncSets) > 0 && !state.Synchronous(c.in.PreviousSyncSets) {
		return ""
	}
	return c.missingFrom(sets, func(state.Candidate) bool { return true })
}

// mayLackLastWAL reports whether n may lack WAL that the old primary wrote before it stopped. Without synchronous
// replication, that WAL may contain acknowledged writes.
func (c *chooser) mayLackLastWAL(n state.Candidate) bool {
	old := c.in.OldPrimary
	return !old.ShutDownCleanly || n.LSN <= old.LSN || old.EndTimeline != 0 && n.Timeline != old.EndTimeline
}

// lag returns how far n is behind the last known WAL position of the old primary. WAL of n's older
// timeline beyond the switch point has diverged and does not count.
func (c *chooser) lag(n state.Candidate) pg.Bytes {
	received, old := n.LSN, c.in.OldPrimary
	if old.SwitchPoint != 0 && n.Timeline < old.Timeline {
		received = min(received, old.SwitchPoint)
	}
	return received.Behind(old.LSN)
}

// exceedsMaxLag returns the reason why n may lag by more than max_lag, or an empty string.
func (c *chooser) exceedsMaxLag(n state.Candidate) string {
	switch {
	case c.in.OldPrimary.LSN == 0:
		return fmt.Sprintf("the last WAL position of node %s is unknown, so the lag cannot be compared with max_lag", c.in.OldPrimary.Node)
	case c.lag(n) > c.in.MaxLag:
		return fmt.Sprintf("node %s, the standby with the most WAL, is %s behind, more than max_lag (%s)", n.Node,
			c.lag(n).Human(), c.in.MaxLag.Human())
	}
	return ""
}

// chooseDespiteLoss chooses the best standby, or the operator's target if data loss was accepted, and records the
// possible loss.
func (c *chooser) chooseDespiteLoss(circumstance string) {
	switch {
	case len(c.promised) > 0 && c.promised[0].CanBeChosen():
	case c.intactPreviousPrimary() != "":
		c.restartOldOrPromotePrevious("no standby can be promoted")
		return
	default:
		c.wait("no standby can be promoted; start a standby or node %s", c.in.OldPrimary.Node)
		return
	}
	chosen, reason := c.promised[0], c.bestReason()+"; "+circumstance
	if target, ready := c.promisedTarget(); c.in.AcceptLoss && ready && chosen.Node != c.in.Target {
		chosen, reason = target, "requested by an operator"
	}
	c.choose(chosen.Node, reason)
	switch old, lag := c.in.OldPrimary, c.lag(chosen); {
	case old.LSN == 0:
		c.decision.PossibleLoss = fmt.Sprintf("all writes that node %s has not received", chosen.Node)
	case old.ShutDownCleanly && lag == 0:
	case lag == 0:
		c.decision.PossibleLoss = fmt.Sprintf("any writes after %s", chosen.LSN)
	default:
		c.decision.PossibleLoss = fmt.Sprintf("at least the last %s of WAL that node %s wrote", lag.Human(), old.Node)
	}
}
