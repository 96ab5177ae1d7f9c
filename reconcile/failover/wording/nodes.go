package wording

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
)

// Nodes explains why each node was or was not chosen. awaitsCatchUp is set if the positions in the input are those that
// the standbys will reach in a switchover; the reason in the decision is then adjusted.
func Nodes(in state.FailoverInput, decision *state.Decision, awaitsCatchUp bool) (list []state.NodeDecision) {
	if _, standby := in.Candidate(decision.Chosen); standby && awaitsCatchUp {
		// The original reason compares positions that are only predicted.
		decision.Reason = "it is the preferred standby, and will receive all WAL of the primary"
	}
	c := &explainer{in, decision, awaitsCatchUp}
	add := func(node, reason string) {
		if node == decision.Chosen {
			reason = decision.Reason
		}
		list = append(list, state.NodeDecision{Node: node, Chosen: node == decision.Chosen, Reason: reason})
	}
	for _, n := range in.Nodes {
		add(n.Node, c.candidateReason(n))
	}
	if _, standby := in.Candidate(in.OldPrimary.Node); !standby {
		add(in.OldPrimary.Node, c.oldPrimaryReason())
	}
	return list
}

type explainer struct {
	in            state.FailoverInput
	decision      *state.Decision
	awaitsCatchUp bool
}

// NotCaughtUp describes state.Candidate.CatchingUp.
const NotCaughtUp = "its data was restored or repaired and has not caught up, so it may lack acknowledged writes"

// candidateReason returns the first reason why n is not chosen.
func (c *explainer) candidateReason(n state.Candidate) string {
	switch {
	case n.Node == c.decision.PromoteDiverged, n.Node == c.decision.AwaitReplay, n.Node == c.decision.Transfer.To:
		// The decision waits for this node, or prepares it.
		return c.decision.Reason

	// Only a witness has a Store.
	case n.Store != nil && !n.Promised:
		return n.NotPromisedReason
	case n.Store != nil && n.CatchingUp:
		return "its WAL store is new or damaged, so it may lack acknowledged writes"
	case n.Store != nil:
		return fmt.Sprintf("it is a witness, and has the WAL up to %s on timeline %d", n.LSN, n.Timeline)

	// The node is not eligible.
	case n.ManualPromotion:
		return "it was promoted manually, and is chosen only if an operator names it and accepts data loss"
	case n.ReceivedUpTo != 0:
		// The reports do not distinguish these causes. The node's log does.
		return state.UnprovenWAL + ", because a server that ram did not control may have written it, or because a crash " +
			"has damaged a new database that was copied as files"
	case n.NeedsRewind:
		return "it is a previous primary and must be rewound first"
	case n.IsBystander():
		return "it is in a passive site, and was not requested"
	case !n.Promotable():
		return n.WhyNeverChosen() + ", so it is never promoted"
	case n.Replay == state.ReplayStuckAgain:
		return n.WhyNeverChosen()

	// The node is an eligible standby.
	case !n.Promised && n.NotPromisedReason != "":
		return n.NotPromisedReason
	case !n.Promised:
		return "it has not disconnected from the old primary"
	case n.Damaged():
		return fmt.Sprintf("its WAL is damaged: it can replay up to %s, but had received up to %s", n.LSN, n.DamagedUpTo)
	case c.decision.Chosen == "" && n.CatchingUp:
		return NotCaughtUp
	case c.decision.Chosen == "":
		return fmt.Sprintf("it has disconnected from the old primary, at %s on timeline %d", n.LSN, n.Timeline)
	}
	return c.notChosenReason(n)
}

// oldPrimaryReason returns why an old primary that is not among the candidates is not chosen. It is a candidate only
// while it runs as a standby.
func (c *explainer) oldPrimaryReason() string {
	switch wal := c.in.OldPrimary.WAL; {
	case wal.State.ShowsRollback(), wal.Reason != "" && c.decision.Chosen == "":
		return "it was the primary; " + wal.Reason
	case c.in.OldPrimary.Restartable() && c.decision.Chosen == "":
		return "it was the primary; it has stopped and can be restarted"
	case c.in.OldPrimary.Restartable():
		return fmt.Sprintf("it was the primary; node %s replaces it", c.decision.Chosen)
	case c.in.OldPrimary.Dead:
		return "it was the primary; its data directory is not usable"
	case c.in.OldPrimary.ShutDownCleanly && c.decision.Chosen != "": // some of its processes may still send WAL
		return "it was the primary; it has shut down cleanly"
	}
	return "it was the primary; its PostgreSQL is not confirmed stopped"
}

// notChosenReason returns why the eligible standby n has lost to the chosen node. The cases follow the order of
// preference of failover.ChoosePrimary, so the result names the first criterion that decides.
func (c *explainer) notChosenReason(n state.Candidate) string {
	chosen, isStandby := c.in.Candidate(c.decision.Chosen)
	sameWAL := "it has as much WAL as node " + chosen.Node
	if c.awaitsCatchUp {
		sameWAL = "it will receive the same WAL as node " + chosen.Node
	}
	switch {
	case !isStandby:
		return "the old primary is restarted"
	case n.Timeline != chosen.Timeline:
		return fmt.Sprintf("it is on timeline %d, node %s is on %d", n.Timeline, chosen.Node, chosen.Timeline)
	case n.LSN != chosen.LSN:
		return fmt.Sprintf("its WAL ends at %s, that of node %s at %s", n.LSN, chosen.Node, chosen.LSN)
	case chosen.Node == c.in.Target:
		return fmt.Sprintf("an operator requested node %s", chosen.Node)
	case n.Passive && !chosen.Passive:
		return sameWAL + ", but it is in a passive site"
	case n.Unfit != "" && chosen.Unfit == "":
		return "it is unfit, because " + n.Unfit
	case n.Replay != "" && chosen.Replay == "":
		return sameWAL + ", but its WAL replay is stuck"
	case len(n.MissingSlots) > len(chosen.MissingSlots):
		return sameWAL + ", but it has no copy of " + state.DescribeSlots(n.MissingSlots)
	case chosen.Node == c.in.OldPrimary.Node && c.in.OldPrimary.WAL.State == state.WALBranching:
		return sameWAL + ", which was the primary"
	case n.Node == c.in.OldPrimary.Node && c.in.OldPrimary.WAL.State != state.WALBranching:
		return fmt.Sprintf("it was chosen last time but was not promoted, and node %s has as much WAL", chosen.Node)
	case n.Unready != "" && chosen.Unready == "":
		return n.Unready
	case n.StorageFault != "" && chosen.StorageFault == "":
		return n.StorageFault
	case n.LowDiskSpace && !chosen.LowDiskSpace:
		return "one of its disks is almost full"
	case c.in.Backlog(n) > c.in.Backlog(chosen):
		return fmt.Sprintf("%s, but has yet to replay %s of it", sameWAL, n.Unreplayed.Human())
	case n.Priority != chosen.Priority:
		return fmt.Sprintf("its priority is %d, that of node %s is %d", n.Priority, chosen.Node, chosen.Priority)
	case n.SuspectedFault != "" && chosen.SuspectedFault == "":
		return n.SuspectedFault
	case n.Unchecked != "" && chosen.Unchecked == "":
		return n.Unchecked
	}
	return sameWAL + ", which comes first by zone or name"
}
