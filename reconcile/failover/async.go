package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/promotion"
	"github.com/ramhq/ram/reconcile/state"
)

// chooseByLease ranks the nodes when synchronous replication was not active: in async mode, or while a sync set required
// no standby. The old primary may be the only node with an acknowledged write, and may still accept more.
func (c *chooser) chooseByLease() {
	old, best, fence := c.in.OldPrimary, c.best(), c.rule.Fence()
	lease := c.verify(best.Node, promotion.ExpiredLease)
	strict := lease.Is(promotion.NoGrounds) && !c.in.AcceptLoss
	grounds, objection := c.lossless(best)
	lossless := objection == nil && best.CanBeChosen()
	unpromoted, _ := c.promiseOf(old.Node)
	switch {
	case fence.Is(promotion.LeaseValid), fence != nil && !c.in.AcceptLoss && c.expectsPromises():
		c.wait("%s", wording.Objection(c.in, best, fence))
	case fence != nil && !c.in.AcceptLoss:
		c.wait("%s; PostgreSQL on node %s may run without a lease; %s", wording.Objection(c.in, best, fence), old.Node,
			c.promiseAdvice())
	case c.expectsPromises() && (!strict || c.awaitsSuccessor() || c.isReachable(old.Node)):
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
	case lossless && old.WAL.State == state.WALBranching && (strict || len(old.WAL.Missing) == 0 && !c.in.AcceptLoss):
		c.promote(best, grounds, fmt.Sprintf("it has all WAL of node %s", old.Node), "")
	case strict && lossless && grounds == promotion.ShutdownCheckpoint:
		c.promote(best, grounds, fmt.Sprintf("it has all WAL that node %s wrote before its clean shutdown", old.Node), "")
	case strict && lossless:
		c.promote(best, grounds,
			fmt.Sprintf("nothing was written since node %s was chosen, because it was never promoted", old.Node), "")
	case strict && old.Restartable():
		c.restartOld("synchronous replication was not active, so only this node is sure to have every acknowledged write")
	case strict && unpromoted.ColdStart:
		c.wait("synchronous replication was not active, and the ramd of node %s has restarted since it was chosen, so its "+
			"disks may have returned to an earlier state; to continue, run ramctrl failover --accept-data-loss", old.Node)
	case strict:
		c.wait("synchronous replication was not active, so only node %[1]s is sure to have every acknowledged write; "+
			"start node %[1]s, or accept data loss (ramctrl failover --accept-data-loss)", old.Node)
	case !best.CanBeChosen():
		c.restartOldOrPromotePrevious("no standby can be promoted")
	case c.in.Kind == state.KindSwitchover && old.Restartable() && !old.EndsWithin(best):
		c.restartOld(fmt.Sprintf("a switchover must lose nothing, and node %s, the standby with the most WAL, may lack the "+
			"last writes", best.Node))
	case !c.in.AcceptLoss && lease != nil:
		c.restartOldOrRequireLoss(wording.Objection(c.in, best, lease))
	case old.Restartable() && !old.RestartedBefore && c.in.Kind == state.KindFailover && c.in.Target == "" &&
		c.rule.Old.Lag(best.End()) > 0:
		c.restartOld("it has every acknowledged write and can be restarted")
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

// chooseDespiteLoss chooses the best standby, or the operator's target if data loss was accepted.
func (c *chooser) chooseDespiteLoss(circumstance string) {
	switch {
	case c.best().CanBeChosen():
	case c.intactPreviousPrimary() != "":
		c.restartOldOrPromotePrevious("no standby can be promoted")
		return
	default:
		c.wait("no standby can be promoted; start a standby or node %s", c.in.OldPrimary.Node)
		return
	}
	chosen, grounds, reason := c.best(), promotion.ExpiredLease, c.bestReason()+"; "+circumstance
	if target, ready := c.promisedTarget(); c.in.AcceptLoss && ready && chosen.Node != c.in.Target {
		chosen, reason = target, "requested by an operator"
	}
	if c.verify(chosen.Node, promotion.ShutdownCheckpoint) == nil {
		grounds = promotion.ShutdownCheckpoint
	} else if c.in.AcceptLoss {
		grounds = promotion.Consent
	}
	c.promote(chosen, grounds, reason, wording.Loss(c.in.OldPrimary, chosen))
}
