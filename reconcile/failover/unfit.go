package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// avoidsUnfit decides against an unfit standby that no operator has requested, if there may be an alternative that loses
// nothing: a fit standby that has yet to promise, or the old primary. It reports whether it has done so. A failover
// restarts the old primary only once, because it may fail again.
func (c *chooser) avoidsUnfit(n state.Candidate) bool {
	if n.Unfit == "" || n.Node == c.in.Target {
		return false
	}
	isAwaited := func(other state.Candidate) bool {
		isAlternative := other.Unfit == "" && other.CanBeChosen()
		return isAlternative && other.Reachable && !other.Promised
	}
	old := c.in.OldPrimary
	prefersOld := c.in.Kind == state.KindSwitchover || !old.RestartedBefore
	// From Acknowledged on, the old primary is known to have every acknowledged write.
	restartable := old.Restartable() && c.rule.Old.WAL >= promotion.Acknowledged
	oldUndecided := !old.Dead || old.WAL.State == state.WALPending
	awaitsOld := prefersOld && old.Reachable && oldUndecided
	switch {
	case c.in.WaitedFor < c.in.WaitLimit && (awaitsOld || slices.ContainsFunc(c.in.Nodes, isAwaited)):
		c.wait("node %s is unfit to be the primary, and another node may still become available", n.Node)
	case prefersOld && restartable:
		c.avoided = n.Node
		c.restartOld(DescribeUnfit(n.Node, n.Unfit))
	default:
		return false
	}
	return true
}

// DescribeUnfit returns the message for an unfit node, given its entry in state.Record.Unfit.
func DescribeUnfit(node, reason string) string {
	return fmt.Sprintf("node %s is unfit to be the primary, because %s", node, reason)
}
