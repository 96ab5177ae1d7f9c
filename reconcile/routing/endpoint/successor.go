package endpoint

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Successor returns the node that replaces a failed holder, or "" if no other node has a working pooler. It avoids a
// node with a poor network, and otherwise prefers the primary: applications then depend on one host instead of two.
func Successor(rec *state.Record, obs state.Observed) string {
	if all := successors(rec, obs); len(all) > 0 {
		return all[0]
	}
	return ""
}

// successors returns the nodes that could replace the holder of the endpoint, the best one first: the other data nodes
// of the active site that report a working pooler. Equal nodes are in the order of their IDs.
func successors(rec *state.Record, obs state.Observed) (nodes []string) {
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if n.Name == rec.Endpoint.Node || !rec.MayHoldEndpoint(n.Name) {
			continue
		}
		if canServe(obs.Nodes[n.Name]) {
			nodes = append(nodes, n.Name)
		}
	}
	slices.SortStableFunc(nodes, func(a, b string) int {
		return cmp.Compare(rankAsHolder(rec, obs, b), rankAsHolder(rec, obs, a))
	})
	return nodes
}

// canServe reports whether a node currently reports a working pooler, and a host that can hold the endpoint.
func canServe(view state.NodeView) bool {
	pooler := view.Report.Pooler
	host := view.Report.Endpoint
	poolerWorks := pooler != nil && pooler.Problem == ""
	hostCanHold := host != nil && host.Problem == ""
	return view.Reachable && poolerWorks && hostCanHold
}

// rankAsHolder returns a number that is higher for a better holder of the endpoint. The primary is best, because its
// pooler needs no other host. A node with a fault in its own network is worst, even if it is the primary. Among the
// others, a poor path to the primary counts against a node.
func rankAsHolder(rec *state.Record, obs state.Observed, node string) int {
	switch {
	case hasPoorNetwork(rec, obs, node):
		return 1
	case node == rec.Primary:
		return 4
	case obs.Nodes[node].Report.PathTo(rec.Primary, state.ServiceReplication).Poor():
		return 2
	}
	return 3
}

// hasPoorNetwork reports whether the paths show a fault at a node's own end.
func hasPoorNetwork(rec *state.Record, obs state.Observed, node string) bool {
	return obs.PoorlyConnected(rec, node) || len(obs.PoorlyReached(node, state.ServicePooler)) > 0
}
