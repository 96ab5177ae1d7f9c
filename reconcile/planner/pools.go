package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/routing/pooling"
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
		checksPools := view.Reachable && view.Report.Pools != nil
		if !checksPools {
			continue
		}
		// An earlier supervisor confirms nothing, so the run waits until the operator has replaced it.
		if !hasEarlierSupervisor(view.Report) || runNeedsSupervisor(rec, view.Report) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

func hasEarlierSupervisor(r state.Report) bool {
	return r.Pools != nil && r.Pools.State == state.PoolsUnsupported
}

// runNeedsSupervisor reports whether the clients of a node with an earlier supervisor lack a part of the current run.
func runNeedsSupervisor(rec *state.Record, r state.Report) bool {
	admitsRejectedClient := func(c state.Condition) bool { return c.Code == state.PoolerIgnoresHBA && c.Severity != state.Info }
	if rec.Run.Trigger == state.TriggerReload || slices.ContainsFunc(r.Conditions, admitsRejectedClient) {
		return true
	}
	previous, found := rec.FindRevision(rec.Revision - 1)
	return found && needsSupervisor(previous.Spec, rec.Spec)
}

// needsSupervisor reports whether a change of the spec reaches pooled clients only through a supervisor that refreshes
// the pools and enforces hba. That holds for the settings of sessions, and for the loss of a login.
func needsSupervisor(before, after *spec.Cluster) bool {
	// The two specs do not show whether a new block describes an existing role or database.
	isNew := func(string) bool { return false }
	changesSettings := len(pooling.KeptValues(before, after, isNew)) > 0
	mayLockOut := func(e impact.Effect) bool { return e.Kind == state.EffectPossibleLockout }
	return changesSettings || slices.ContainsFunc(impact.Of(before, after), mayLockOut)
}

// poolerUpgradeWarnings names the nodes whose poolers need more than a new spec, because an earlier version of ram has started
// them or still runs.
func poolerUpgradeWarnings(before, after *spec.Cluster, obs state.Observed) (warnings []string) {
	for _, n := range spec.NodesByID(after.Nodes) {
		report := obs.Nodes[n.Name].Report
		isUnchecked := report.Pooler != nil && report.Pools == nil
		switch {
		case hasEarlierSupervisor(report) && needsSupervisor(before, after):
			warnings = append(warnings, fmt.Sprintf("node %s: the change is not done until you replace its pooler: %s",
				n.Name, report.Pools.Reason))
		case isUnchecked && needsSupervisor(before, after):
			warnings = append(warnings, fmt.Sprintf("node %s: new clients of its pooler may keep their earlier settings "+
				"and access with this cluster version: upgrade ramd on all nodes first", n.Name))
		}
	}
	return warnings
}

// unconfirmedPools returns those of poolingNodes that have not confirmed the current milestone.
func unconfirmedPools(rec *state.Record, obs state.Observed) []string {
	return slices.DeleteFunc(poolingNodes(rec, obs), func(node string) bool {
		return obs.Nodes[node].Report.Pools.Confirmed == rec.Milestone()
	})
}

// poolsDelayFinish reports whether a run without further steps must stay in progress after progress is recorded.
func poolsDelayFinish(rec *state.Record, obs state.Observed, progress state.Progress) bool {
	endsSteps := len(progress.Done)+len(progress.Dropped) > 0
	if endsSteps { // no node can have confirmed the milestone that results
		return len(poolingNodes(rec, obs)) > 0
	}
	return len(unconfirmedPools(rec, obs)) > 0
}

// poolsTimeout is how long after the last step of a run the poolers may take to confirm it, before they block the plan.
const poolsTimeout = 15 * time.Second

// poolBlockers returns a blocker for each node whose poolers keep the current run from ending. The plan must have no steps.
func poolBlockers(rec *state.Record, obs state.Observed) (blockers []operation.Blocker) {
	if !rec.AwaitsPools() || rec.Run.HasWork() {
		return nil
	}
	since := max(rec.Run.Started.UnixNano(), rec.Milestone().StepEnded)
	if obs.Now.Sub(time.Unix(0, since)) < poolsTimeout {
		return nil
	}
	for _, node := range unconfirmedPools(rec, obs) {
		cause := cmp.Or(obs.Nodes[node].Report.Pools.Reason, "its check has not finished")
		reason := fmt.Sprintf("node %s: clients of its pooler may still get earlier settings or access: %s; see "+
			"ramctrl logs --node %[1]s", node, cause)
		blockers = append(blockers, operation.Blocker{Node: node, Reason: reason})
	}
	return blockers
}

// poolerHBAWarnings returns the differences between the hba of a new spec and the clients that its poolers admit, except
// those that the current spec has too.
func poolerHBAWarnings(rec *state.Record, next *spec.Cluster) []string {
	if state.PoolerAdmissionFor(next) != state.AdmitByHBA {
		return nil
	}
	var known []string
	if rec.PoolerAdmission == state.AdmitByHBA {
		known = pooling.HBAWarnings(rec.Spec)
	}
	isKnown := func(warning string) bool { return slices.Contains(known, warning) }
	return slices.DeleteFunc(pooling.HBAWarnings(next), isKnown)
}
