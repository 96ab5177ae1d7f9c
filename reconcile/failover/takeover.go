package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// restrictToSite removes the other sites from the input of a takeover, a failover within a site that has formed its own
// Raft group. If those sites return in the meantime, their history may differ from the one in the cluster state.
func restrictToSite(rec *state.Record, in *state.FailoverInput) {
	in.Nodes = slices.DeleteFunc(in.Nodes, func(n state.Candidate) bool { return n.Passive || n.Removed })
	if old := in.OldPrimary; old.Node != in.Target {
		// The old primary does not take part, so it must not appear restartable. Only its fencing and its last recorded
		// position remain.
		in.OldPrimary = state.OldPrimary{
			Node: old.Node, Dead: old.Dead, LeaseExpired: old.LeaseExpired, LSN: rec.Watermark.Flushed.LSN,
		}
	}
}

// chooseInTakeover chooses the node with the most WAL, once the target has promised. The target is the node that the
// operator was shown. It may be a primary whose site lost the others during a swap, and then first prepares to begin a
// new timeline.
//
// A takeover is a failover to a site that cannot reach a majority of the voters, so the writes of other sites may be
// lost. A swap is a switchover to another site.
func (c *chooser) chooseInTakeover() {
	old := c.in.OldPrimary
	// ready is set if the target has disconnected from the old primary (promised) and can be chosen. To branch is to
	// start a former primary as a standby on its own WAL, after which it is ready.
	target, ready := c.promisedTarget()
	switch {
	case !ready && old.Dead && old.DataIntact:
		// restrictToSite leaves DataIntact only if the old primary is the target.
		c.branch(old.Node, fmt.Sprintf("node %s continues on a new timeline", old.Node))
	case target.IntactOldPrimary && target.Promotable():
		// The target was promoted after the site's last entry in the Raft log.
		c.branch(target.Node, fmt.Sprintf("node %s continues on a new timeline", target.Node))
	case candidateNamed(c.in, c.in.Target).NotPromisedReason == UnverifiedTimeline:
		c.wait("node %s cannot be chosen, because %s; name its upstream with ramctrl failover --to", c.in.Target,
			UnverifiedTimeline)
	case !ready:
		c.wait("node %s must rejoin the cluster and report the end of its WAL; to continue without it, name another "+
			"node with ramctrl failover --to", c.in.Target)
	case c.rule.Fence() != nil:
		c.wait("the lease of node %s and its grace period must expire first, in case it still runs", old.Node)
	case c.expectsPromises():
		c.wait("the reachable standbys must disconnect from node %s first", old.Node)
	default:
		best := c.promised[0]
		c.promote(best, promotion.Consent, fmt.Sprintf("it has the most WAL in site %s, which takes over", c.in.Site),
			fmt.Sprintf("any writes of another site after %s", best.LSN))
	}
}
