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
func (c *chooser) chooseByPromises() {
	best := c.best()
	grounds, objection := c.lossless(best)
	if !best.CanBeChosen() && !objection.Is(promotion.TooFewPromises) {
		// The rule ignores priorities, so it may admit a node that must not be chosen.
		objection = &promotion.Objection{Defect: promotion.NotAStandby}
	}
	problem := wording.Objection(c.in, best, objection)
	tooFew := objection.Is(promotion.TooFewPromises)
	target, targetReady := c.promisedTarget()
	removed, removedGrounds, hasRemoved := c.removedSuccessor()
	switch restartable := c.in.OldPrimary.Restartable(); {
	// A reachable node may still promise, which could avoid each of the worse outcomes below.
	case tooFew && c.expectsPromises():
		c.wait("%s", problem)
	case !best.CanBeChosen() && c.expectsPromises():
		c.wait("the reachable nodes must disconnect from the old primary first; %s", problem)

	case !tooFew && c.in.AcceptLoss && targetReady:
		// With that consent, the target is chosen even if another standby has more WAL.
		c.promoteWithConsent(target, "requested by an operator")
	case objection == nil:
		c.chooseBest(best, grounds)

	// The best standby is not admitted, but these alternatives lose nothing either.
	case restartable && tooFew:
		c.restartOld("it has every acknowledged write and can be restarted; " + problem)
	case restartable:
		c.restartOld(problem)
	case hasRemoved:
		c.promote(removed, removedGrounds, "it may have acknowledged writes that the other standbys lack; it is no longer "+
			"in the spec, so a switchover to another node follows", "")

	// Any remaining choice may lose writes.
	case tooFew && !c.in.AcceptLoss:
		c.wait("%s; %s", problem, c.promiseAdvice())
	case c.rule.Fence().Is(promotion.LeaseValid):
		c.wait("the lease of node %s must expire first, because too few standbys have disconnected from it", c.in.OldPrimary.Node)
	case tooFew:
		c.chooseDespiteLoss("an operator accepted data loss: " + problem)
	case !best.CanBeChosen():
		c.restartOldOrPromotePrevious(problem)
	case c.in.AcceptLoss:
		c.promoteWithConsent(best, c.bestReason()+", and an operator accepted data loss")
	default:
		c.restartOldOrRequireLoss(problem)
	}
}

// chooseBest chooses a standby that has every acknowledged write, unless the old primary may have more, or the operator
// requested a node that may still catch up.
func (c *chooser) chooseBest(best state.Candidate, grounds promotion.Grounds) {
	old := c.in.OldPrimary
	targetMayCatchUp := c.in.Target != "" && c.in.WaitedFor < c.in.WaitLimit && c.isReachable(c.in.Target)
	switch {
	case c.oldPrimaryMayHaveMore(best):
		// The disks of a node that has promised, not necessarily best, may come from a snapshot. Its promise may then
		// hide lost writes.
		c.restartOld("it has more WAL than the standbys, and the host of a standby has restarted")
	case targetMayCatchUp && best.Node != c.in.Target:
		c.wait("node %s, which an operator requested, must first receive all WAL that node %s has", c.in.Target, best.Node)
	case c.lacksShutdownCheckpoint(best) && !old.Dead:
		c.wait("node %s must stop first: no standby has received the last WAL record of its shutdown (at %s)", old.Node, old.LSN)
	case c.lacksShutdownCheckpoint(best) && old.Restartable():
		c.restartOld(fmt.Sprintf("no standby has received the last WAL record of its shutdown (at %s)", old.LSN))
	default:
		c.promote(best, grounds, c.bestReason(), "")
	}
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

func (c *chooser) isRemovedMember(n state.Candidate) bool {
	isWorkingStandby := !n.NeedsRewind && n.Replay != state.ReplayStuckAgain
	return n.Removed && isWorkingStandby && c.rule.IsMember(n.Node)
}

// promoteWithConsent chooses n, which may lack WAL, although there are enough promises.
func (c *chooser) promoteWithConsent(n state.Candidate, reason string) {
	furthest := c.rule.FurthestMember()
	switch grounds, objection := c.lossless(n); {
	case objection == nil:
		c.promote(n, grounds, reason, "")
	case furthest.End.After(n.End()) && furthest.End.LSN >= c.in.Confirmed:
		// That member has every acknowledged write, so its position bounds the loss.
		c.promote(n, promotion.Consent, reason,
			fmt.Sprintf("WAL of node %s after %s, at most %s", furthest.Node, n.LSN, n.LSN.Behind(furthest.End.LSN).Human()))
	default:
		c.promote(n, promotion.Consent, reason, wording.Loss(c.in.OldPrimary, n))
	}
}

// promiseAdvice returns the operator's next action while promises are missing. It mentions data loss only if those of
// all reachable nodes would not suffice.
func (c *chooser) promiseAdvice() string {
	in := c.in
	pending := []string{}
	in.Nodes = slices.Clone(in.Nodes)
	// Repeat the choice as if every reachable node had promised, and had replayed the WAL that its ramd holds for it.
	for i, n := range in.Nodes {
		if n.Reachable && !n.Promised {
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
		if n.CanBeChosen() && n.Timeline == best.Timeline && n.LSN == best.LSN {
			return fmt.Sprintf("it has as much WAL as node %s, and is the preferred standby", n.Node)
		}
	}
	return "it has the most WAL of the standbys that can be promoted"
}

// lacksShutdownCheckpoint reports whether n lacks the last record of a switchover's old primary.
// That record holds no acknowledged write, but a switchover need not lose anything.
func (c *chooser) lacksShutdownCheckpoint(n state.Candidate) bool {
	return c.in.Kind == state.KindSwitchover && c.in.OldPrimary.ShutDownCleanly && n.LSN <= c.in.OldPrimary.LSN
}
