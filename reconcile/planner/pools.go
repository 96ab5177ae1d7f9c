package planner

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// poolingNodes returns the nodes whose confirmation the current run needs. An unreachable node is not among them: its
// supervisor refreshes the pools without ramd.
func poolingNodes(rec *state.Record, obs state.Observed) (nodes []string) {
	if !rec.AwaitsPools() {
		return nil
	}
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view := obs.Nodes[n.Name]
		if pools := view.Report.Pools; view.Reachable && pools != nil && pools.State != state.PoolsUnsupported {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// unconfirmedPools returns those of poolingNodes that have not confirmed the current milestone.
func unconfirmedPools(rec *state.Record, obs state.Observed) []string {
	return slices.DeleteFunc(poolingNodes(rec, obs), func(node string) bool {
		return obs.Nodes[node].Report.Pools.Confirmed == rec.Milestone()
	})
}

// awaitsPools reports whether a run without further steps must stay in progress after progress is recorded.
func awaitsPools(rec *state.Record, obs state.Observed, progress state.Progress) bool {
	endsSteps := len(progress.Done)+len(progress.Dropped) > 0
	if endsSteps { // no node can have confirmed the milestone that results
		return len(poolingNodes(rec, obs)) > 0
	}
	return len(unconfirmedPools(rec, obs)) > 0
}
