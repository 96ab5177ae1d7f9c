package pooler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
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

// DelaysFinish reports whether a run without further steps must stay in progress after progress is recorded.
func DelaysFinish(rec *state.Record, obs state.Observed, progress state.Progress) bool {
	endsSteps := len(progress.Done)+len(progress.Dropped) > 0
	if endsSteps { // no node can have confirmed the milestone that results
		return len(poolingNodes(rec, obs)) > 0
	}
	return len(unconfirmedPools(rec, obs)) > 0
}

// patience is how long after the last step of a run the poolers may take to confirm it, before they block the plan.
const patience = 15 * time.Second

// Blockers returns a blocker for each node whose poolers keep the current run from ending. The plan must have no steps.
func Blockers(rec *state.Record, obs state.Observed) (blockers []operation.Blocker) {
	if !rec.AwaitsPools() || rec.Run.HasWork() {
		return nil
	}
	since := max(rec.Run.Started.UnixNano(), rec.Milestone().StepEnded)
	if obs.Now.Sub(time.Unix(0, since)) < patience {
		return nil
	}
	for _, node := range unconfirmedPools(rec, obs) {
		cause := cmp.Or(obs.Nodes[node].Report.Pools.Reason, "its check has not finished")
		reason := fmt.Sprintf("node %s: clients of its pooler may still get earlier settings: %s; see "+
			"ramctrl logs --node %[1]s", node, cause)
		blockers = append(blockers, operation.Blocker{Node: node, Reason: reason})
	}
	return blockers
}
