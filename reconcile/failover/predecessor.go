package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// recallPredecessor lets the primary before the old one start as a standby with its own WAL, if the choice needs it. That
// is so if the old primary is lost before a standby has all WAL with which it was chosen. The node then promises and is
// verified like any other, so a wrong prediction can delay a choice, but cannot make it wrong.
func (c *chooser) recallPredecessor() {
	old := c.in.OldPrimary
	// An old primary that is about to stop can be restarted, which loses nothing and needs no rewind.
	awaitsStop := old.Reachable && !old.Dead && c.in.WaitedFor < c.in.WaitLimit
	if _, needed := withPredecessor(c.in); !needed || awaitsStop {
		return
	}
	node := old.Inherited.Predecessor
	c.decide(state.Decision{PromoteDiverged: node, Reason: fmt.Sprintf("no standby can replace node %s, so node %s, the "+
		"primary before it, starts as a standby with its own WAL", old.Node, node)})
}

// withPredecessor returns the input that is expected once the old primary's predecessor has promised as a standby. needed
// is set if that node would then be chosen, and no node can be chosen without it.
func withPredecessor(in state.FailoverInput) (_ state.FailoverInput, needed bool) {
	inherited := in.OldPrimary.Inherited
	i := slices.IndexFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == inherited.Predecessor })
	// An operator who accepts data loss must name a previous primary, because it may lack any number of writes.
	if i < 0 || in.AcceptLoss || in.OldPrimary.Restartable() {
		return in, false
	}
	n := in.Nodes[i]
	ranWithoutGrant := n.ManualPromotion || n.ReceivedUpTo != 0 // its WAL is then not the cluster's (S11)
	unchanged := n.IntactOldPrimary && !ranWithoutGrant && n.Timeline == inherited.End.Timeline
	if !unchanged || chosenAfterTransfers(in) != "" {
		return in, false
	}
	// It wrote all WAL of that timeline, so it has as much of it as any other node.
	n.LSN = inherited.End.LSN
	for _, other := range in.Nodes {
		if other.Promised && other.Timeline == n.Timeline {
			n.LSN = max(n.LSN, other.LSN)
		}
	}
	n.NeedsRewind = false
	n.IntactOldPrimary = false
	in.Nodes = slices.Clone(in.Nodes)
	in.Nodes[i] = n
	if inherited.Shutdown == 0 {
		// It may have diverged, and can then fetch no WAL of a later timeline.
		return in, rankPromised(in).decision.Chosen == n.Node
	}
	return in, chosenAfterTransfers(in) == n.Node
}

// chosenAfterTransfers returns the node that is chosen if the transfers from other nodes succeed, or an empty string.
func chosenAfterTransfers(in state.FailoverInput) string {
	in.Nodes = slices.Clone(in.Nodes)
	assumeTransfer(&in)
	return rankPromised(in).decision.Chosen
}
