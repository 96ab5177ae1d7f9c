package status

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
)

// poolerWarnings names the nodes whose pooler applications cannot use, or no more of them.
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
			warnings = append(warnings, fmt.Sprintf("clients of your poolers may notice planned changes, because the hook fails on node %s: %s", n.Name, p.Problem))
		}
		if p := n.ReadPooler; p != nil && p.Problem != "" {
			warnings = append(warnings, fmt.Sprintf("applications cannot use the read_port of the pooler of node %s: %s", n.Name, p.Problem))
		}
		if isFull(rec, n.Pooler) || isFull(rec, n.ReadPooler) {
			warnings = append(warnings, fmt.Sprintf("the pooler of node %s is full and refuses new clients: raise pooler.max_client_conn, which is %d", n.Name, rec.Spec.Pooler.MaxClientConn))
		}
	}
	return warnings
}

func isFull(rec *state.Record, p *state.PoolerReport) bool {
	return p != nil && rec.Spec != nil && rec.Spec.Pooler != nil && p.Clients >= rec.Spec.Pooler.MaxClientConn
}
