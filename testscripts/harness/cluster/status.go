package cluster

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/status"
)

// NodeStatus returns the status of one node, or the zero value if it is absent.
func NodeStatus(s status.Status, name string) status.NodeStatus {
	for _, n := range s.Nodes {
		if n.Name == name {
			return n
		}
	}
	return status.NodeStatus{}
}

// Primary waits until the cluster state names a primary, and returns it. It does not wait for the server; after a
// fault, use AwaitNewPrimary or AwaitPrimary.
func (c *Cluster) Primary() string {
	c.t.Helper()
	return c.AwaitChosenPrimary("")
}

// NodeInState returns a condition that holds if a node is in the given state.
func NodeInState(name string, want status.NodeState) Condition {
	return func(s status.Status) error {
		if n := NodeStatus(s, name); n.State != want {
			return fmt.Errorf("node %s is not %s: %+v", name, want, n)
		}
		return nil
	}
}

// NodeHasReason returns a condition that holds if a node's status has a reason that contains all of parts.
func NodeHasReason(node string, parts ...string) Condition {
	return func(s status.Status) error {
		for _, n := range s.Nodes {
			if n.Name == node && HasLine(n.Reason, parts) {
				return nil
			}
			if n.Name == node {
				return fmt.Errorf("node %s is %s with the reason %q, which lacks some of %q", node, n.State, n.Reason, parts)
			}
		}
		return fmt.Errorf("there is no node %s", node)
	}
}

// AwaitReports waits for three more rounds of reports from all nodes of a converged cluster. By then each agent has
// observed its host, and the leader has planned with the result.
func (c *Cluster) AwaitReports() {
	for range 3 {
		c.AwaitConverged()
	}
}

// AwaitSwitchover waits until a node is the primary and the cluster has converged.
func (c *Cluster) AwaitSwitchover(to string) status.Status {
	return c.Await("node "+to+" is the primary, and no switchover is scheduled", func(s status.Status) error {
		if s.Primary != to || s.Scheduled != nil {
			return fmt.Errorf("primary %q, scheduled %+v", s.Primary, s.Scheduled)
		}
		return Converged(s)
	})
}

// AwaitLeaderOffPrimary waits until a node other than the primary is the Raft leader, and returns that status.
func (c *Cluster) AwaitLeaderOffPrimary() status.Status {
	return c.Await("Raft leadership leaves the primary's host", func(s status.Status) error {
		if s.Raft.Leader == "" || s.Raft.Leader == s.Primary {
			return fmt.Errorf("the Raft leader is %q", s.Raft.Leader)
		}
		return nil
	})
}

// Health runs ramctrl health. It removes the warnings from the output, so that a test does not take one for the reason
// of a failure.
func (c *Cluster) Health() Result {
	c.t.Helper()
	r := c.Ctl("health")
	r.Stdout, _, _ = strings.Cut(r.Stdout, "\nWarnings:\n")
	return r
}

// AwaitHealthFailure waits until ramctrl health exits with code 1 and prints reason.
func (c *Cluster) AwaitHealthFailure(reason string) {
	c.t.Helper()
	c.Until("health fails with "+reason, func() bool {
		r := c.Health()
		return r.Code == 1 && strings.Contains(r.Stdout, reason)
	})
}
