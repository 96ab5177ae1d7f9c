package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// avoidsUnfit decides against the standby n if it is unfit, and there may be an alternative that loses nothing: a fit
// standby that has yet to promise, or the old primary. The result is true if avoidsUnfit has made the decision.
//
// A standby is unfit if its host fails a requirement of the databases, such as a collation version. The decision is
// then a wait or a restart of the old primary. Without an alternative, the result is false, and n is chosen after all.
func (c *chooser) avoidsUnfit(n state.Candidate) bool {
	if n.Unfit == "" {
		return false
	}
	if n.Node == c.in.Target {
		return false // an operator has requested this node
	}
	old := c.in.OldPrimary
	// A failover restarts the old primary only once, because that primary may fail again.
	prefersOld := c.in.Kind == state.KindSwitchover || !old.RestartedBefore

	if !c.timedOut() {
		// Whether the old primary can be restarted is known only once it has stopped, and its WAL has been checked.
		oldUndecided := !old.Dead || old.WAL.State == state.WALPending
		awaitsOld := prefersOld && old.Reachable && oldUndecided
		if awaitsOld || slices.ContainsFunc(c.in.Nodes, isFitAndMayPromise) {
			c.wait("node %s is unfit to be the primary, and another node may still become available", n.Node)
			return true
		}
	}
	// From Acknowledged on, the old primary is known to have every acknowledged write.
	restartLosesNothing := old.Restartable() && c.rule.Old.WAL >= promotion.Acknowledged
	if prefersOld && restartLosesNothing {
		c.avoided = n.Node
		c.restartOld(DescribeUnfit(n.Node, n.Unfit))
		return true
	}
	return false
}

// isFitAndMayPromise reports whether n is a fit standby that could be chosen once its outstanding promise arrives.
func isFitAndMayPromise(n state.Candidate) bool {
	isAlternative := n.Unfit == "" && n.CanBeChosen()
	return isAlternative && mayStillPromise(n)
}

// DescribeUnfit returns the message for an unfit node, given its entry in state.Record.Unfit.
func DescribeUnfit(node, reason string) string {
	return fmt.Sprintf("node %s is unfit to be the primary, because %s", node, reason)
}
