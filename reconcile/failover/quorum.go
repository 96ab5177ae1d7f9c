package failover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

// chooseByPromises chooses the primary when synchronous replication was active. No acknowledged write is lost, and no
// clock is involved.
//
// In each applicable sync set, n - k + 1 of the n members must have promised. The old primary can then no longer
// commit, because fewer than k members remain to acknowledge. Also, at least one of the k members that acknowledged a
// write has promised. Therefore, among the members that have promised, the one with the most WAL has every acknowledged
// write. The old primary has those writes too: it is restarted if it is dead and its data is intact.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION.
func (c *chooser) chooseByPromises() {
	missing := c.missingPromises()
	old := c.in.OldPrimary.Node
	switch {
	case len(c.promised) > 0 && (missing == "" || c.in.HasShutdownCheckpoint(c.promised[0])):
		c.chooseBest()
	case c.expectsPromises():
		c.wait("%s", missing)
	case c.canRestartOldPrimary():
		c.choose(old, "it has every acknowledged write and can be restarted; "+missing)
	case c.in.AcceptLoss && c.oldPrimaryIsFenced():
		c.chooseDespiteLoss("an operator accepted data loss: " + missing)
	case c.in.AcceptLoss:
		c.wait("the lease of node %s must expire first, because too few standbys have disconnected from it", old)
	default:
		c.wait("%s; %s", missing, c.promiseAdvice((*chooser).missingPromises))
	}
}

// promiseAdvice returns the operator's next action while missing, which describes the promises that a choice lacks, is
// not empty. It mentions data loss only if the promises of all reachable nodes would not suffice.
func (c *chooser) promiseAdvice(missing func(*chooser) string) string {
	hoped, pending := c.in, []string{}
	hoped.Nodes = slices.Clone(hoped.Nodes)
	for i, n := range hoped.Nodes {
		if n.Reachable && !n.Promised {
			hoped.Nodes[i].Promised = true
			pending = append(pending, n.Node)
		}
	}
	if len(pending) > 0 && missing(newChooser(hoped)) == "" {
		return fmt.Sprintf("ramd is still working on that: if this persists, see the server log on %s, or start node %s",
			strings.Join(pending, ", "), c.in.OldPrimary.Node)
	}
	return fmt.Sprintf("start a missing node or node %s, or accept data loss (ramctrl failover --accept-data-loss)",
		c.in.OldPrimary.Node)
}

// missingPromises describes a sync set with too few promises, or returns an empty string if all sets have enough.
//
// If the node chosen last time was never promoted and has promised again, it still has every acknowledged write: the
// standbys that promised last time have received WAL from no other node since. No other promise is therefore needed.
// Reachable nodes are still awaited, because promoting the same node may fail again. After a cold start, that node may
// only appear not to have been promoted.
func (c *chooser) missingPromises() string {
	old, _ := c.promiseOf(c.in.OldPrimary.Node)
	trusted := !old.ColdStart || c.in.OldPrimary.WAL.State == state.WALBranching
	if trusted && !c.expectsPromises() && len(c.promised) > 0 && c.hasAllOfUnpromoted(c.promised[0]) {
		return ""
	}
	missing := c.missingFrom(c.in.SyncSets, c.hasAcknowledged)
	if missing == "" && !c.reachedOldTimeline() {
		// A previous primary may be the only node with a write that was acknowledged in an earlier term.
		missing = c.missingFrom(c.in.PreviousSyncSets, func(n state.Candidate) bool {
			return !n.NeedsRewind && c.hasAcknowledged(n)
		})
	}
	return missing
}

// missingFrom describes the first set with too few promises from nodes for which counts is true.
func (c *chooser) missingFrom(sets []state.SyncSet, counts func(state.Candidate) bool) string {
	for _, s := range sets {
		need, have := len(s.Members)-s.K+1, 0
		var absent []string
		var damaged state.Candidate
		for _, member := range s.Members {
			n, promised := c.promiseOf(member)
			// A manually promoted standby may be the only one with a write that it acknowledged earlier.
			if promised && !n.CatchingUp && !n.ManualPromotion && counts(n) {
				have++
				continue
			}
			absent = append(absent, member)
			if promised && n.Damaged() && !counts(n) {
				damaged = n
			}
		}
		if have >= need {
			continue
		}
		members, missing := strings.Join(s.Members, ", "), strings.Join(absent, ", ")
		switch {
		case damaged.Damaged():
			return fmt.Sprintf("another standby must have the WAL up to %s (node %s may have acknowledged it, but "+
				"its WAL is damaged after %s)",
				damaged.DamagedUpTo, damaged.Node, damaged.LSN)
		case need == len(s.Members):
			return fmt.Sprintf("%s must disconnect from the old primary (missing: %s)", members, missing)
		}
		return fmt.Sprintf("at least %d of the standbys %s must disconnect from the old primary (disconnected: %d; "+
			"missing: %s)", need, members, have, missing)
	}
	return ""
}

// reachedOldTimeline reports whether the best standby can be chosen and has WAL of the old primary's timeline. Such a
// standby has everything that was written on earlier timelines.
func (c *chooser) reachedOldTimeline() bool {
	return c.in.OldPrimary.Timeline != 0 && len(c.promised) > 0 &&
		c.promised[0].CanBeChosen() && !c.promised[0].Damaged() && c.promised[0].Timeline >= c.in.OldPrimary.Timeline
}

// chooseBest chooses the first standby in the order of preference, unless that standby lacks WAL that another node has,
// or the operator requested a node that may still catch up.
func (c *chooser) chooseBest() {
	best, old := c.promised[0], c.in.OldPrimary
	furthest := c.furthestMember()
	target, targetReady := c.promisedTarget()
	switch {
	case !best.CanBeChosen():
		c.restartOldOrPromotePrevious("no standby that has disconnected from the old primary can be promoted")
	case best.Damaged() && !c.in.AcceptLoss && !c.in.HasShutdownCheckpoint(best):
		c.restartOldOrRequireLoss(fmt.Sprintf("the WAL of node %s is damaged after %s", best.Node, best.LSN))
	case best.LSN < c.in.Confirmed && (!c.in.AcceptLoss || c.canRestartOldPrimary() && !targetReady):
		c.restartOldOrRequireLoss(fmt.Sprintf("standbys had confirmed the WAL up to %s, but that of node %s ends at %s, so "+
			"the disks of a standby may have returned to an earlier state", c.in.Confirmed, best.Node, best.LSN))
	case best.LSN < c.in.Confirmed:
		c.chooseDespiteLoss("an operator accepted data loss: the standbys have lost WAL that they had confirmed")
	case c.oldPrimaryMayHaveMore(best):
		c.choose(old.Node, "it has more WAL than the standbys, and the host of a standby has restarted")
	case c.in.AcceptLoss && targetReady:
		c.chooseBehind(target, furthest, "requested by an operator")
	case furthest.IsAheadOf(best):
		c.chooseWithoutFurthest(best, furthest)
	case c.in.Target != "" && best.Node != c.in.Target && c.in.WaitedFor < c.in.WaitLimit && c.isReachable(c.in.Target):
		c.wait("node %s, which an operator requested, must first receive all WAL that node %s has", c.in.Target, best.Node)
	case c.lacksShutdownCheckpoint(best) && !old.Dead:
		c.wait("node %s must stop first: no standby has received the last WAL record of its shutdown (at %s)", old.Node, old.LSN)
	case c.lacksShutdownCheckpoint(best) && c.canRestartOldPrimary():
		c.choose(old.Node, fmt.Sprintf("no standby has received the last WAL record of its shutdown (at %s)", old.LSN))
	default:
		c.choose(best.Node, c.bestReason())
	}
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

// furthestMember returns the node with the most WAL among the sync set members that have promised. That node has every
// acknowledged write.
func (c *chooser) furthestMember() state.Candidate {
	var furthest state.Candidate
	for _, n := range c.promised {
		member := c.isSyncMember(n.Node)
		if member && !n.NeedsRewind && !n.Damaged() && (furthest.Node == "" || n.IsAheadOf(furthest)) {
			furthest = n
		}
	}
	return furthest
}

// chooseWithoutFurthest decides the case in which furthest, which is not eligible, has more WAL than the best standby.
func (c *chooser) chooseWithoutFurthest(best, furthest state.Candidate) {
	switch {
	case furthest.Removed && !c.canRestartOldPrimary():
		c.choose(furthest.Node, fmt.Sprintf("it may have acknowledged writes that node %s lacks; it is no longer in "+
			"the spec, so a switchover to another node follows", best.Node))
	case c.in.AcceptLoss && !c.canRestartOldPrimary():
		c.chooseBehind(best, furthest, c.bestReason()+", and an operator accepted data loss")
	case furthest.Store != nil:
		c.restartOldOrRequireLoss(fmt.Sprintf("witness %s may have acknowledged writes that node %s lacks, and has "+
			"not transferred them (it has the WAL from %s, and that of node %[2]s ends at %[4]s on timeline %[5]d)",
			furthest.Node, best.Node, furthest.Store.Start, best.LSN, best.Timeline))
	default:
		c.restartOldOrRequireLoss(fmt.Sprintf("node %s may have acknowledged writes that node %s lacks, and node %[1]s "+
			"cannot be promoted because %[3]s", furthest.Node, best.Node, furthest.WhyNeverChosen()))
	}
}

// chooseBehind chooses n although furthest may have more WAL: an operator accepted the loss.
func (c *chooser) chooseBehind(n, furthest state.Candidate, reason string) {
	c.choose(n.Node, reason)
	if furthest.IsAheadOf(n) {
		c.decision.PossibleLoss = fmt.Sprintf("WAL of node %s after %s, at most %s", furthest.Node, n.LSN,
			n.LSN.Behind(furthest.LSN).Human())
	}
}

// lacksShutdownCheckpoint reports whether n lacks the last record of a switchover's old primary.
// That record holds no acknowledged write, but a switchover need not lose anything.
func (c *chooser) lacksShutdownCheckpoint(n state.Candidate) bool {
	return c.in.Kind == state.KindSwitchover && c.in.OldPrimary.ShutDownCleanly && n.LSN <= c.in.OldPrimary.LSN
}
