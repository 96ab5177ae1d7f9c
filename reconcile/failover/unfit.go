package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// avoidUnfit withdraws the choice of an unfit standby that no operator has requested, if there may be an alternative
// that loses nothing: a fit standby that has yet to promise, or the old primary. A failover restarts the old primary
// only once, because it may fail again.
func (c *chooser) avoidUnfit() {
	n, promised := c.promiseOf(c.decision.Chosen)
	if !promised || n.Unfit == "" || n.Node == c.in.Target {
		return
	}
	isAwaited := func(o state.Candidate) bool { return o.Unfit == "" && o.CanBeChosen() && o.Reachable && !o.Promised }
	old := c.in.OldPrimary
	prefersOld := c.in.Kind == state.KindSwitchover || !old.RestartedBefore
	restartable := c.canRestartOldPrimary() && old.WAL.State == state.WALComplete
	awaitsOld := prefersOld && old.Reachable && (!old.Dead || old.WAL.State == state.WALPending)
	withdrawn := state.Decision{Format: state.FailoverFormat, Term: c.in.Term}
	switch {
	case c.in.WaitedFor < c.in.WaitLimit && (awaitsOld || slices.ContainsFunc(c.in.Nodes, isAwaited)):
		c.decision = withdrawn
		c.wait("node %s is unfit to be the primary, and another node may still become available", n.Node)
	case prefersOld && restartable:
		c.decision, c.avoided = withdrawn, n.Node
		c.choose(old.Node, DescribeUnfit(n.Node, n.Unfit))
	}
}

func DescribeUnfit(node, reason string) string {
	return fmt.Sprintf("node %s is unfit to be the primary, because %s", node, reason)
}
