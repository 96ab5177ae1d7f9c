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
// own data. An operator must name that node, because all writes made since it was the primary are lost. problem is the
// reason why no standby is chosen.
func (c *chooser) restartOldOrPromotePrevious(problem string) {
	if c.in.OldPrimary.Restartable() {
		c.restartOld(problem)
		return
	}
	old := c.in.OldPrimary.Node
	previous := c.intactPreviousPrimary()
	mayUsePrevious := previous != "" && c.in.AcceptLoss
	kind, risk := "a previous primary", "lose everything that was written since node "+previous+" was the primary"
	if n, _ := c.promiseOf(previous); n.ReceivedUpTo != 0 {
		// The node may never have been a primary. It can lack any writes, or have others (S11).
		kind, risk = "whose WAL is not proven", "use the data of node "+previous+", although "+state.UnprovenWAL
	}
	stuck := slices.IndexFunc(c.promised, func(n state.Candidate) bool {
		return n.Promotable() && n.Replay == state.ReplayStuckAgain
	})
	switch {
	case stuck >= 0 && !mayUsePrevious:
		// Repairing the stuck standby is the better remedy, unless an operator already accepts the loss.
		c.wait("%s; on node %s, %s; remove the cause, or start node %s", problem, c.promised[stuck].Node,
			c.promised[stuck].WhyNeverChosen(), old)
	case previous == "" && c.hasOnlyPassiveStandbys():
		c.wait("%s; start node %s, or make another site active (ramctrl failover --site SITE)", problem, old)
	case previous == "":
		c.wait("%s; start node %s, or give another node a priority above 0", problem, old)
	case c.expectsPromises():
		// A node that can be promoted may still promise.
		c.wait("the reachable nodes must disconnect from the old primary first; %s", problem)
	case mayUsePrevious && c.in.Target == previous:
		// The node starts as a standby without a rewind, and can then be chosen.
		c.branch(previous, fmt.Sprintf("%s: node %s, %s, continues with its own data", problem, previous, kind))
	default:
		c.wait("%s; %s, or %s (ramctrl failover --accept-data-loss --to %s)", problem, c.betterRemedies(), risk, previous)
	}
}

// hasOnlyPassiveStandbys reports whether standbys have promised, and all of them are in passive sites. No priority makes
// such a node eligible.
func (c *chooser) hasOnlyPassiveStandbys() bool {
	standbys := slices.DeleteFunc(slices.Clone(c.promised), func(n state.Candidate) bool { return n.Store != nil })
	isActive := func(n state.Candidate) bool { return !n.Passive }
	return len(standbys) > 0 && !slices.ContainsFunc(standbys, isActive)
}

// betterRemedies returns the operator's actions that lose less than the promotion of a previous primary.
func (c *chooser) betterRemedies() string {
	remedies := "start node " + c.in.OldPrimary.Node
	// No standby could be promoted. If one is neither removed nor in a passive site, the likely reason is a priority of
	// zero, which the operator can raise. The other possible reason is that its replay is stuck.
	lacksPriority := func(n state.Candidate) bool {
		isStandby := n.Store == nil && !n.NeedsRewind
		return isStandby && !n.Removed && !n.Passive
	}
	if i := slices.IndexFunc(c.promised, lacksPriority); i >= 0 {
		remedies = fmt.Sprintf("%s, give node %s a priority above 0", remedies, c.promised[i].Node)
	}
	return remedies
}

// targetIsManuallyPromoted reports whether an operator has chosen a manually promoted node, and accepted the loss of the
// writes made elsewhere since.
func (c *chooser) targetIsManuallyPromoted() bool {
	consented := c.in.AcceptLoss && c.in.Kind == state.KindFailover
	if !consented {
		return false
	}
	target, _ := c.promiseOf(c.in.Target)
	return target.ManualPromotion && target.IntactOldPrimary && target.Promotable()
}

// chooseManuallyPromoted lets a manually promoted node take part in the failover with its own history. The operator's
// request takes precedence even over a lossless choice.
func (c *chooser) chooseManuallyPromoted() {
	if c.expectsPromises() {
		c.wait("the reachable standbys must disconnect from node %s first", c.in.OldPrimary.Node)
		return
	}
	c.branch(c.in.Target,
		fmt.Sprintf("an operator chose to keep the writes made on node %s since it was promoted manually", c.in.Target))
}

// chooseLastResort decides when no node has been chosen, and the old primary may have lost WAL that it wrote, as after
// the restore of a snapshot. The old primary continues, on a new timeline, only if an operator accepts data loss and no
// standby can be promoted. Otherwise the failover waits.
func (c *chooser) chooseLastResort() {
	old := c.in.OldPrimary
	oldCanBranch := old.Dead && old.DataIntact
	switch {
	case c.in.AcceptLoss && !c.best().CanBeChosen() && oldCanBranch:
		// No standby can be promoted, so the WAL that the old primary still has is the best that remains.
		c.branchOld()
	case old.WAL.State == state.WALDisputed:
		c.wait("%s; %s; %s", old.WAL.Reason, c.decision.Reason, disputeAdvice(old.Node))
	case c.rule.Synchronous() && !c.in.AcceptLoss:
		c.wait("%s; no standby is known to have every acknowledged write: %s", old.WAL.Reason, startMissingNodes)
	default:
		// The reason why no standby was chosen already has the next action.
		c.wait("%s; %s", old.WAL.Reason, c.decision.Reason)
	}
}

// intactPreviousPrimary returns a previous primary with intact data: the operator's target, or else the one with the
// highest timeline. It returns an empty string if there is none.
//
// A previous primary was the primary in an earlier term, and has not been rewound since. It counts only if it has
// stopped, and its priority permits a promotion. A standby whose WAL is not proven is treated in the same way.
func (c *chooser) intactPreviousPrimary() string {
	var latest state.Candidate
	for _, n := range c.promised {
		if !n.IntactOldPrimary || !n.Promotable() {
			continue
		}
		if n.Node == c.in.Target {
			return n.Node
		}
		if latest.Node == "" || n.Timeline > latest.Timeline {
			latest = n
		}
	}
	return latest.Node
}
