package failover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// chooseByPromises ranks the nodes when synchronous replication was active. The best standby comes first if it has every
// acknowledged write, then the old primary, then a removed node, and last the choices that need an operator's consent.
//
// A standby has promised once it has durably disconnected from the old primary and reported the end of its WAL. With
// too few promises, the remaining standbys could still confirm the old primary's commits, or have a write that the best
// standby lacks. A removed node has left the spec, but may have confirmed commits before that.
func (c *chooser) chooseByPromises() {
	best := c.best()
	grounds, objection := c.lossless(best)
	tooFewPromises := objection.Is(promotion.TooFewPromises)
	if !best.CanBeChosen() && !tooFewPromises {
		// The rule ignores priorities, so it may admit a node that must not be chosen.
		objection = &promotion.Objection{Defect: promotion.NotAStandby}
	}
	problem := wording.Objection(c.in, best, objection)
	target, targetReady := c.promisedTarget()
	removed, removedGrounds, hasRemoved := c.removedSuccessor()
	restartable := c.in.OldPrimary.Restartable()
	switch {
	// A reachable node may still promise, which could avoid each of the worse outcomes below.
	case tooFewPromises && c.expectsPromises():
		c.wait("%s", problem)
	case !best.CanBeChosen() && c.expectsPromises():
		c.wait("the reachable nodes must disconnect from the old primary first; %s", problem)

	case !tooFewPromises && c.in.AcceptLoss && targetReady:
		// The operator accepts data loss, so the target is chosen even if another standby has more WAL.
		c.promoteWithConsent(target, "requested by an operator")
	case objection == nil:
		// This is the usual case: the best standby has every acknowledged write.
		c.chooseBest(best, grounds)

	// The best standby is not admitted, but these alternatives lose nothing either.
	case restartable && tooFewPromises:
		c.restartOld("it has every acknowledged write and can be restarted; " + problem)
	case restartable:
		c.restartOld(problem)
	case hasRemoved:
		c.promote(removed, removedGrounds, "it may have acknowledged writes that the other standbys lack; it is no longer "+
			"in the spec, so a switchover to another node follows", "")

	// Any remaining choice may lose writes.
	case tooFewPromises && !c.in.AcceptLoss:
		c.wait("%s; %s", problem, c.promiseAdvice())
	case c.rule.Fence().Is(promotion.LeaseValid):
		// The promises do not fence the old primary, and an operator's consent does not either (S1).
		c.wait("the lease of node %s must expire first, because too few standbys have disconnected from it",
			c.in.OldPrimary.Node)
	case tooFewPromises:
		c.chooseDespiteLoss("an operator accepted data loss: " + problem)

	// Enough standbys have promised, but the best one cannot be promoted, or lacks WAL.
	case !best.CanBeChosen():
		c.restartOldOrPromotePrevious(problem)
	case c.in.AcceptLoss:
		c.promoteWithConsent(best, c.bestReason()+", and an operator accepted data loss")
	default:
		c.restartOldOrRequireLoss(problem)
	}
}

// chooseBest chooses best, a standby that has every acknowledged write. There are three exceptions: an old primary that
// may have more WAL is restarted, a requested node that may still catch up is awaited, and a switchover returns to the
// old primary if best lacks the shutdown checkpoint.
func (c *chooser) chooseBest(best state.Candidate, grounds promotion.Grounds) {
	if c.oldPrimaryMayHaveMore(best) {
		// The disks of a node that has promised, not necessarily best, may come from a snapshot. Its promise may then
		// hide lost writes.
		c.restartOld("it has more WAL than the standbys, and the host of a standby has restarted")
		return
	}
	target := c.in.Target
	requestedAnother := target != "" && target != best.Node
	if requestedAnother && !c.timedOut() && c.isReachable(target) {
		// The target wins ties, so it becomes the best standby if it catches up in time.
		c.wait("node %s, which an operator requested, must first receive all WAL that node %s has", target, best.Node)
		return
	}
	if c.lacksShutdownCheckpoint(best) {
		// A switchover need not lose any WAL, so it returns to the old primary if possible.
		old := c.in.OldPrimary
		if !old.Dead {
			c.wait("node %s must stop first: no standby has received the last WAL record of its shutdown (at %s)",
				old.Node, old.LSN)
			return
		}
		if old.Restartable() {
			c.restartOld(fmt.Sprintf("no standby has received the last WAL record of its shutdown (at %s)", old.LSN))
			return
		}
	}
	c.promote(best, grounds, c.bestReason(), "")
}

// removedSuccessor returns a member of a sync set that is no longer in the spec, but has every acknowledged write.
func (c *chooser) removedSuccessor() (_ state.Candidate, _ promotion.Grounds, found bool) {
	for _, n := range c.promised {
		if !c.isRemovedMember(n) {
			continue
		}
		if grounds, objection := c.lossless(n); objection == nil {
			return n, grounds, true
		}
	}
	return state.Candidate{}, "", false
}

// isRemovedMember reports whether n is a working standby that has left the spec, but is still a member of a sync set.
func (c *chooser) isRemovedMember(n state.Candidate) bool {
	isWorkingStandby := !n.NeedsRewind && n.Replay != state.ReplayStuckAgain
	return n.Removed && isWorkingStandby && c.rule.IsMember(n.Node)
}

// promoteWithConsent chooses n when enough standbys have promised and an operator accepts data loss. If n lacks WAL,
// the decision describes the loss.
func (c *chooser) promoteWithConsent(n state.Candidate, reason string) {
	if grounds, objection := c.lossless(n); objection == nil {
		c.promote(n, grounds, reason, "") // the consent is not needed
		return
	}
	// furthest is the synchronous standby with the most WAL. c.in.Confirmed is a position that is known to have been
	// acknowledged.
	furthest := c.rule.FurthestMember()
	if furthest.End.After(n.End()) && furthest.End.LSN >= c.in.Confirmed {
		// The furthest member has every acknowledged write, so its position bounds the loss.
		lacking := n.LSN.Behind(furthest.End.LSN)
		loss := fmt.Sprintf("WAL of node %s after %s, at most %s", furthest.Node, n.LSN, lacking.Human())
		c.promote(n, promotion.Consent, reason, loss)
		return
	}
	// No standby's position bounds the loss, so the description uses the old primary's.
	c.promote(n, promotion.Consent, reason, wording.Loss(c.in.OldPrimary, n))
}

// promiseAdvice returns the operator's next action while too few standbys have disconnected from the old primary
// (promised). The advice mentions data loss only if no reachable node has yet to promise, or if the promises of all of
// them would not suffice.
func (c *chooser) promiseAdvice() string {
	in := c.in
	pending := []string{}
	in.Nodes = slices.Clone(in.Nodes)
	// Repeat the choice as if every reachable node had promised, and had replayed the WAL that its ramd holds for it.
	for i, n := range in.Nodes {
		if mayStillPromise(n) {
			in.Nodes[i].Promised = true
			in.Nodes[i].Spooled = false
			pending = append(pending, n.Node)
		}
	}
	hoped := newChooser(in)
	_, objection := hoped.lossless(hoped.best())
	wouldSuffice := !objection.Is(promotion.TooFewPromises) && !hoped.rule.Fence().Is(promotion.RunsWithoutLease)
	if len(pending) > 0 && wouldSuffice {
		return fmt.Sprintf("ramd is still working on that: if this persists, see the server log on %s, or start node %s",
			strings.Join(pending, ", "), c.in.OldPrimary.Node)
	}
	return fmt.Sprintf("start a missing node or node %s, or accept data loss (ramctrl failover --accept-data-loss)",
		c.in.OldPrimary.Node)
}

// bestReason returns the reason for the usual choice, that of the first standby in the order of preference.
func (c *chooser) bestReason() string {
	best := c.promised[0]
	for _, n := range c.promised[1:] {
		if n.CanBeChosen() && n.End() == best.End() {
			return fmt.Sprintf("it has as much WAL as node %s, and is the preferred standby", n.Node)
		}
	}
	return "it has the most WAL of the standbys that can be promoted"
}

// lacksShutdownCheckpoint reports whether n lacks the last record of a switchover's old primary. That record holds no
// acknowledged write, so the safety rule does not require it.
func (c *chooser) lacksShutdownCheckpoint(n state.Candidate) bool {
	if c.in.Kind != state.KindSwitchover {
		return false
	}
	// old.LSN is where the record begins, so WAL that ends exactly there lacks the record.
	old := c.in.OldPrimary
	return old.ShutDownCleanly && n.LSN <= old.LSN
}
