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
//
// A standby has promised once it has durably disconnected from the old primary and reported the end of its WAL. The
// result is a choice or a reason to wait, and is stored in c.decision.
func (c *chooser) chooseByLease() {
	old := c.in.OldPrimary
	best := c.best()
	if c.awaitsFence() {
		return // no node is chosen while the old primary may commit (S3)
	}
	// For the grounds ExpiredLease, the objection NoGrounds means that the spec permits no loss.
	leaseObjection := c.verify(best.Node, promotion.ExpiredLease)
	lossForbidden := leaseObjection.Is(promotion.NoGrounds) && !c.in.AcceptLoss

	// If nothing may be lost, only the shutdown checkpoint or the old primary's own promise can change the outcome.
	promisesMatter := !lossForbidden || c.awaitsSuccessor() || c.isReachable(old.Node)
	if c.expectsPromises() && promisesMatter {
		// There is no quorum, so any reachable standby may have the most WAL.
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
		return
	}
	if lossForbidden {
		c.chooseWithoutLoss(best)
		return
	}
	c.chooseWithPermittedLoss(best, leaseObjection)
}

// awaitsFence reports whether the choice must wait because the old primary may still acknowledge writes. If so, it
// records the reason in the decision.
func (c *chooser) awaitsFence() bool {
	unfenced := c.rule.Fence()
	switch {
	case unfenced == nil:
		return false
	case unfenced.Is(promotion.LeaseValid):
		c.wait("%s", wording.Objection(c.in, c.best(), unfenced))

	// The lease has expired, but the old primary may run without one.
	case c.in.AcceptLoss:
		return false // the choice goes on, but promote and branch still apply the rule to its result
	case c.expectsPromises():
		// A further promise may fence the old primary, so the operator needs no advice yet.
		c.wait("%s", wording.Objection(c.in, c.best(), unfenced))
	default:
		c.wait("%s; PostgreSQL on node %s may run without a lease; %s", wording.Objection(c.in, c.best(), unfenced),
			c.in.OldPrimary.Node, c.promiseAdvice())
	}
	return true
}

// chooseWithoutLoss continues chooseByLease if the spec requires a sync quorum that was not in effect yet. Only the old
// primary's WAL then has every acknowledged write (S2), so the new primary must have all of that WAL.
func (c *chooser) chooseWithoutLoss(best state.Candidate) {
	old := c.in.OldPrimary
	if grounds, objection := c.lossless(best); objection == nil && best.CanBeChosen() {
		// best is proven to have every acknowledged write. The switch only selects the explanation.
		var reason string
		switch {
		case old.WAL.State == state.WALBranching:
			// The old primary runs as a standby to begin a new timeline, so the end of its WAL is known.
			reason = fmt.Sprintf("it has all WAL of node %s", old.Node)
		case grounds == promotion.ShutdownCheckpoint:
			reason = fmt.Sprintf("it has all WAL that node %s wrote before its clean shutdown", old.Node)
		default:
			reason = fmt.Sprintf("nothing was written since node %s was chosen, because it was never promoted", old.Node)
		}
		c.promote(best, grounds, reason, "")
		return
	}
	if old.Restartable() {
		c.restartOld("synchronous replication was not active, so only this node is sure to have every acknowledged write")
		return
	}
	// The old primary has promised only if it runs as a standby, as when it was chosen but never promoted.
	if unpromoted, _ := c.promiseOf(old.Node); unpromoted.ColdStart {
		// The old primary's data may come from a snapshot, and so only appear never to have been promoted.
		c.wait("synchronous replication was not active, and the ramd of node %s has restarted since it was chosen, so its "+
			"disks may have returned to an earlier state; to continue, run ramctrl failover --accept-data-loss", old.Node)
		return
	}
	c.wait("synchronous replication was not active, so only node %[1]s is sure to have every acknowledged write; "+
		"start node %[1]s, or accept data loss (ramctrl failover --accept-data-loss)", old.Node)
}

// chooseWithPermittedLoss continues chooseByLease if the spec or an operator permits a loss. A restart of the old
// primary may still avoid the loss. leaseObjection is the rule's objection to best on the grounds ExpiredLease, or nil.
func (c *chooser) chooseWithPermittedLoss(best state.Candidate, leaseObjection *promotion.Objection) {
	old := c.in.OldPrimary
	if !best.CanBeChosen() {
		c.restartOldOrPromotePrevious("no standby can be promoted")
		return
	}
	// A branching old primary runs as a standby, so the end of its WAL is known. That WAL has every acknowledged write
	// unless nodes are missing for the proof.
	oldWALSuffices := old.WAL.State == state.WALBranching && len(old.WAL.Missing) == 0
	if oldWALSuffices && !c.in.AcceptLoss {
		if grounds, objection := c.lossless(best); objection == nil {
			c.promote(best, grounds, fmt.Sprintf("it has all WAL of node %s", old.Node), "")
			return
		}
	}

	noTargetRequested := c.in.Kind == state.KindFailover && c.in.Target == ""
	// An old primary that has failed again after a restart is replaced.
	mayRetryOld := old.Restartable() && !old.RestartedBefore && noTargetRequested
	switch {
	case c.in.Kind == state.KindSwitchover && old.Restartable() && !old.EndsWithin(best):
		// The standby is not known to have the old primary's shutdown checkpoint.
		c.restartOld(fmt.Sprintf("a switchover must lose nothing, and node %s, the standby with the most WAL, may lack the "+
			"last writes", best.Node))
	case !c.in.AcceptLoss && old.WAL.State == state.WALDisputed && c.rule.Old.Lag(best.End()) > 0:
		// Each of the two nodes may have commits that the other lacks, so an operator decides.
		c.wait("node %s may lack the last writes of node %s", best.Node, old.Node)
	case !c.in.AcceptLoss && leaseObjection != nil:
		// The standby is not known to be within max_lag, which is all the loss that the spec permits.
		c.restartOldOrRequireLoss(wording.Objection(c.in, best, leaseObjection))
	case mayRetryOld && c.rule.Old.Lag(best.End()) > 0:
		// The standby is known to lack WAL that the old primary has.
		c.restartOld("it has every acknowledged write and can be restarted")
	default:
		c.chooseDespiteLoss("synchronous replication was not active")
	}
}

// awaitsSuccessor reports whether a switchover should wait for another standby to disconnect from the old primary and
// report the end of its WAL (to promise): either for one with all of the old primary's WAL, or for the requested
// target. The result is false once the wait has timed out.
func (c *chooser) awaitsSuccessor() bool {
	if c.in.Kind != state.KindSwitchover {
		return false
	}
	if !c.expectsPromises() {
		return false
	}
	if !slices.ContainsFunc(c.promised, c.in.HasShutdownCheckpoint) {
		return true // no standby that has promised so far has all of the old primary's WAL
	}
	isAwaitedTarget := func(n state.Candidate) bool { return n.Node == c.in.Target && mayStillPromise(n) }
	return slices.ContainsFunc(c.in.Nodes, isAwaitedTarget)
}

// chooseDespiteLoss chooses the best standby, or the operator's target if data loss was accepted. circumstance explains
// in the decision why a loss is possible.
func (c *chooser) chooseDespiteLoss(circumstance string) {
	if !c.best().CanBeChosen() {
		if c.intactPreviousPrimary() != "" {
			// A primary of an earlier term still has its data, so an operator has one more option.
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
		// The operator accepts data loss, so the target is chosen even if another standby has more WAL.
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
