package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// recallPredecessor lets the primary before the old one start as a standby with its own WAL. The choice needs that
// predecessor if the old primary is lost before a standby has all WAL with which the old primary was chosen. The
// predecessor then promises and is verified like any other node, so a wrong prediction can delay a choice, but cannot
// make it wrong.
func (c *chooser) recallPredecessor() {
	old := c.in.OldPrimary
	if old.Reachable && !old.Dead && !c.timedOut() {
		// The old primary is about to stop, and can then be restarted. A restart loses nothing, and needs no rewind.
		return
	}
	if _, needed := withPredecessor(c.in); !needed {
		return
	}
	node := old.Inherited.Predecessor
	c.decide(state.Decision{PromoteDiverged: node, Reason: fmt.Sprintf("no standby can replace node %s, so node %s, the "+
		"primary before it, starts as a standby with its own WAL", old.Node, node)})
}

// withPredecessor returns the input that is expected once the predecessor, the primary before the old one, has started
// as a standby on its own WAL and reported the end of that WAL. needed is set if that node would then be chosen, and no
// node can be chosen without it. The returned input is meaningful only if needed is set.
func withPredecessor(in state.FailoverInput) (_ state.FailoverInput, needed bool) {
	// inherited describes the WAL with which the old primary was chosen.
	inherited := in.OldPrimary.Inherited
	i := slices.IndexFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == inherited.Predecessor })
	switch {
	case i < 0:
		// The predecessor is unknown, or takes no part in this failover.
		return in, false
	case in.AcceptLoss:
		// An operator who accepts data loss must name a previous primary, because it may lack any number of writes.
		return in, false
	case in.OldPrimary.Restartable():
		return in, false // the old primary can continue itself
	}
	n := in.Nodes[i]
	switch {
	case n.ManualPromotion || n.ReceivedUpTo != 0:
		// A server that ram did not control may have run on the predecessor's data, so that WAL may not be the
		// cluster's (S11).
		return in, false
	case !n.IntactOldPrimary || n.Timeline != inherited.End.Timeline:
		return in, false // the predecessor's data is no longer as it was at the end of its term
	case chosenAfterTransfers(in) != "":
		return in, false // a node can be chosen without the predecessor
	}
	// The predecessor wrote all WAL of the inherited timeline, so it has as much of that WAL as any other node.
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
		// Without an inherited shutdown checkpoint, the predecessor may have diverged. It can then fetch no WAL of a
		// later timeline.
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
