package status

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// poolerWarnings lists the nodes whose pooler is unusable or full, or whose pooler hook fails.
func poolerWarnings(rec *state.Record, obs state.Observed, nodes []NodeStatus) []string {
	var warnings []string
	for _, n := range nodes {
		if !obs.Nodes[n.Name].Reachable {
			continue
		}
		if p := n.Pooler; p != nil && p.Problem != "" {
			warnings = append(warnings, fmt.Sprintf("applications cannot use the pooler of node %s: %s", n.Name, p.Problem))
		}
		if p := obs.Nodes[n.Name].Report.PoolerHook; p != nil && p.Problem != "" {
			warnings = append(warnings,
				fmt.Sprintf("clients of your poolers may notice planned changes, because the hook fails on node %s: %s",
					n.Name, p.Problem))
		}
		if p := n.ReadPooler; p != nil && p.Problem != "" {
			warnings = append(warnings,
				fmt.Sprintf("applications cannot use the read_port of the pooler of node %s: %s", n.Name, p.Problem))
		}
		if isFull(rec, n.Pooler) || isFull(rec, n.ReadPooler) {
			warnings = append(warnings,
				fmt.Sprintf("the pooler of node %s is full and rejects new clients: raise pooler.max_client_conn, "+
					"which is %d", n.Name, rec.Spec.Pooler.MaxClientConn))
		}
	}
	return warnings
}

func isFull(rec *state.Record, p *state.PoolerReport) bool {
	return p != nil && rec.Spec != nil && rec.Spec.Pooler != nil && p.Clients >= rec.Spec.Pooler.MaxClientConn
}

// PoolersMissing returns a message for each PgBouncer of a spec that applications cannot use. Starting is set if one of
// them is expected to listen shortly. Unreachable nodes are omitted.
func (s Status) PoolersMissing(c *spec.Cluster) (reasons []string, starting bool) {
	if c.Pooler == nil || c.Pooler.Hook != nil {
		return nil, false
	}
	check := func(node string, port int, p *state.PoolerReport) {
		problem := state.PoolerStarting
		if p != nil && p.Port == port {
			problem = p.Problem
		}
		if port != 0 && problem != "" {
			reasons = append(reasons, fmt.Sprintf("applications cannot use port %d of node %s: %s", port, node, problem))
			starting = starting || problem == state.PoolerStarting
		}
	}
	for _, n := range s.Nodes {
		if wanted, ok := c.Node(n.Name); ok && wanted.HasData() && n.State != NodeUnreachable {
			check(n.Name, c.Pooler.Port, n.Pooler)
			check(n.Name, c.Pooler.ReadPort, n.ReadPooler)
		}
	}
	return reasons, starting
}
