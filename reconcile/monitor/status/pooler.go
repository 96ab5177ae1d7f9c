package status

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// PoolersMissing returns a message for each PgBouncer of a spec that applications cannot use. starting is set if one of
// them is expected to listen shortly. Unreachable nodes are omitted.
func (s Status) PoolersMissing(c *spec.Cluster) (reasons []string, starting bool) {
	// With a hook, the operator runs the poolers, and not ramd.
	if c.Pooler == nil || c.Pooler.Hook != nil {
		return nil, false
	}
	check := func(node string, port int, p *state.PoolerReport) {
		// A pooler that has not reported, or still has the settings of an earlier spec, counts as starting. Port zero is
		// an omitted read_port.
		problem := state.PoolerStarting
		if p != nil && p.Port == port && (p.Revision == 0 || p.Revision >= s.Revision) {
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
