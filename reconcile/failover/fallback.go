package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// restartOldOrRequireLoss restarts the old primary if possible. Otherwise it reports that promoting a standby requires
// accepting data loss.
func (c *chooser) restartOldOrRequireLoss(problem string) {
	if c.in.OldPrimary.Restartable() {
		c.restartOld(problem)
		return
	}
	c.wait("%s; start node %s, or accept data loss (ramctrl failover --accept-data-loss)", problem, c.in.OldPrimary.Node)
}

// restartOldOrPromotePrevious restarts the old primary if possible. Otherwise a previous primary can continue with its
// own data. An operator must name that node, because all writes made since it was the primary are lost.
func (c *chooser) restartOldOrPromotePrevious(problem string) {
	previous := c.intactPreviousPrimary()
	old := c.in.OldPrimary.Node
	stuck := slices.IndexFunc(c.promised, func(n state.Candidate) bool {
		return n.Promotable() && n.Replay == state.ReplayStuckAgain
	})
	switch {
	case c.in.OldPrimary.Restartable():
		c.restartOld(problem)
	case stuck >= 0 && (previous == "" || !c.in.AcceptLoss):
		// Repairing that standby is the better remedy, unless an operator already accepts the loss.
		c.wait("%s; on node %s, %s; remove the cause, or start node %s", problem, c.promised[stuck].Node,
			c.promised[stuck].WhyNeverChosen(), old)
	case previous == "":
		c.wait("%s; start node %s, or give another node a priority above 0", problem, old)
	case c.expectsPromises():
		c.wait("the reachable nodes must disconnect from the old primary first; %s", problem)
	case c.in.AcceptLoss && c.in.Target == previous:
		c.branch(previous, fmt.Sprintf("%s: node %s, a previous primary, continues with its own data", problem, previous))
	default:
		// The message lists the remedies that lose less first. A standby that is neither a witness, removed nor in a
		// passive site is assumed to be excluded by its priority, although its replay may be stuck instead.
		better := "start node " + old
		lacksPriority := func(n state.Candidate) bool {
			isStandby := n.Store == nil && !n.NeedsRewind
			return isStandby && !n.Removed && !n.Passive
		}
		if i := slices.IndexFunc(c.promised, lacksPriority); i >= 0 {
			better = fmt.Sprintf("%s, give node %s a priority above 0", better, c.promised[i].Node)
		}
		c.wait("%s; %s, or lose everything that was written since node %[3]s was the primary (ramctrl failover "+
			"--accept-data-loss --to %[3]s)", problem, better, previous)
	}
}

// targetIsManuallyPromoted reports whether an operator has chosen a manually promoted node, and accepted the loss of the
// writes made elsewhere since.
func (c *chooser) targetIsManuallyPromoted() bool {
	n, _ := c.promiseOf(c.in.Target)
	consented := c.in.AcceptLoss && c.in.Kind == state.KindFailover
	usable := n.IntactOldPrimary && n.Promotable()
	return consented && n.ManualPromotion && usable
}

// chooseManuallyPromoted lets a manually promoted node take part in the failover with its own history. It takes
// precedence even over a lossless choice.
func (c *chooser) chooseManuallyPromoted() {
	if c.expectsPromises() {
		c.wait("the reachable standbys must disconnect from node %s first", c.in.OldPrimary.Node)
		return
	}
	c.branch(c.in.Target,
		fmt.Sprintf("an operator chose to keep the writes made on node %s since it was promoted manually", c.in.Target))
}

// chooseLastResort decides when no node has been chosen, and the old primary has lost WAL.
func (c *chooser) chooseLastResort() {
	old := c.in.OldPrimary
	oldCanBranch := old.Dead && old.DataIntact
	switch {
	case c.in.AcceptLoss && !c.best().CanBeChosen() && oldCanBranch:
		// No standby can be promoted, so the WAL that it still has is the best that remains.
		c.branchOld()
	case c.rule.Synchronous() && !c.in.AcceptLoss:
		c.wait("%s; no standby is known to have every acknowledged write: %s", old.WAL.Reason, startMissingNodes)
	default:
		c.wait("%s; %s", old.WAL.Reason, c.decision.Reason)
	}
}

// intactPreviousPrimary returns a previous primary with intact data: the operator's target, or else the one with the
// highest timeline. It returns an empty string if there is none.
func (c *chooser) intactPreviousPrimary() string {
	var latest state.Candidate
	for _, n := range c.promised {
		switch {
		case !n.IntactOldPrimary || !n.Promotable():
		case n.Node == c.in.Target:
			return n.Node
		case latest.Node == "" || n.Timeline > latest.Timeline:
			latest = n
		}
	}
	return latest.Node
}
