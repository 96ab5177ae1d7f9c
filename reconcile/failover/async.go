package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// chooseByLease ranks the nodes when synchronous replication was not active: in async mode, or while a sync set required
// no standby. The old primary may be the only node with an acknowledged write, and may still accept more.
func (c *chooser) chooseByLease() {
	old := c.in.OldPrimary
	best := c.best()
	// unfenced is nil once the old primary can acknowledge no more writes.
	unfenced := c.rule.Fence()
	// NoGrounds for ExpiredLease means that the spec permits no loss.
	leaseObjection := c.verify(best.Node, promotion.ExpiredLease)
	lossForbidden := leaseObjection.Is(promotion.NoGrounds) && !c.in.AcceptLoss
	grounds, objection := c.lossless(best)
	lossless := objection == nil && best.CanBeChosen()
	// The old primary has a promise only if it runs as a standby, as when it was chosen but never promoted.
	unpromoted, _ := c.promiseOf(old.Node)

	// If nothing may be lost, only the shutdown checkpoint or the old primary's own promise can change the outcome.
	promisesMatter := !lossForbidden || c.awaitsSuccessor() || c.isReachable(old.Node)
	oldBeginsTimeline := old.WAL.State == state.WALBranching
	oldWALSuffices := len(old.WAL.Missing) == 0 && !c.in.AcceptLoss
	noTargetRequested := c.in.Kind == state.KindFailover && c.in.Target == ""
	// A primary that has failed again after such a restart is replaced.
	mayRetryOld := old.Restartable() && !old.RestartedBefore && noTargetRequested

	switch {
	// No node is chosen while the old primary may commit (S3).
	case unfenced.Is(promotion.LeaseValid), unfenced != nil && !c.in.AcceptLoss && c.expectsPromises():
		c.wait("%s", wording.Objection(c.in, best, unfenced))
	case unfenced != nil && !c.in.AcceptLoss:
		c.wait("%s; PostgreSQL on node %s may run without a lease; %s", wording.Objection(c.in, best, unfenced), old.Node,
			c.promiseAdvice())

	case c.expectsPromises() && promisesMatter:
		// There is no quorum, so any of them may have the most WAL.
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
	case lossless && oldBeginsTimeline && (lossForbidden || oldWALSuffices):
		// The old primary runs as a standby to begin a new timeline, so the end of its WAL is known. If it may lack writes,
		// or an operator accepts a loss, the cases that permit a loss decide instead.
		c.promote(best, grounds, fmt.Sprintf("it has all WAL of node %s", old.Node), "")

	// The spec requires a quorum that was not in effect yet, so only the old primary's WAL has every write (S2).
	case lossForbidden && lossless && grounds == promotion.ShutdownCheckpoint:
		c.promote(best, grounds, fmt.Sprintf("it has all WAL that node %s wrote before its clean shutdown", old.Node), "")
	case lossForbidden && lossless:
		c.promote(best, grounds,
			fmt.Sprintf("nothing was written since node %s was chosen, because it was never promoted", old.Node), "")
	case lossForbidden && old.Restartable():
		c.restartOld("synchronous replication was not active, so only this node is sure to have every acknowledged write")
	case lossForbidden && unpromoted.ColdStart:
		// Its data may come from a snapshot, and so only appear never to have been promoted.
		c.wait("synchronous replication was not active, and the ramd of node %s has restarted since it was chosen, so its "+
			"disks may have returned to an earlier state; to continue, run ramctrl failover --accept-data-loss", old.Node)
	case lossForbidden:
		c.wait("synchronous replication was not active, so only node %[1]s is sure to have every acknowledged write; "+
			"start node %[1]s, or accept data loss (ramctrl failover --accept-data-loss)", old.Node)

	// The spec or an operator permits a loss, which a restart of the old primary may still avoid.
	case !best.CanBeChosen():
		c.restartOldOrPromotePrevious("no standby can be promoted")
	case c.in.Kind == state.KindSwitchover && old.Restartable() && !old.EndsWithin(best):
		c.restartOld(fmt.Sprintf("a switchover must lose nothing, and node %s, the standby with the most WAL, may lack the "+
			"last writes", best.Node))
	case !c.in.AcceptLoss && leaseObjection != nil:
		// The standby is not known to be within max_lag, which is all the loss that the spec permits.
		c.restartOldOrRequireLoss(wording.Objection(c.in, best, leaseObjection))
	case mayRetryOld && c.rule.Old.Lag(best.End()) > 0:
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

// chooseDespiteLoss chooses the best standby, or the operator's target if data loss was accepted. circumstance explains
// in the decision why a loss is possible.
func (c *chooser) chooseDespiteLoss(circumstance string) {
	if !c.best().CanBeChosen() {
		if c.intactPreviousPrimary() != "" {
			c.restartOldOrPromotePrevious("no standby can be promoted")
		} else {
			c.wait("no standby can be promoted; start a standby or node %s", c.in.OldPrimary.Node)
		}
		return
	}
	chosen := c.best()
	grounds := promotion.ExpiredLease
	reason := c.bestReason() + "; " + circumstance
	if target, ready := c.promisedTarget(); c.in.AcceptLoss && ready && chosen.Node != c.in.Target {
		chosen = target
		reason = "requested by an operator"
	}
	// The grounds are the strongest that apply: the node has all WAL, an operator consents, or the spec does.
	if c.verify(chosen.Node, promotion.ShutdownCheckpoint) == nil {
		grounds = promotion.ShutdownCheckpoint
	} else if c.in.AcceptLoss {
		grounds = promotion.Consent
	}
	c.promote(chosen, grounds, reason, wording.Loss(c.in.OldPrimary, chosen))
}
