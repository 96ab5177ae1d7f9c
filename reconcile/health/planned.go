package health

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// plannedEffect is the way in which planned work can cause a condition.
type plannedEffect int

const (
	unplanned plannedEffect = iota
	// plannedOutage is an effect on clients. Only work on the primary justifies it for long.
	plannedOutage
	// plannedTransition is a state through which a node or the cluster passes.
	plannedTransition
)

// plannedDelay is the least delay of an alert that planned work may have caused. The alert is not suppressed
// altogether, because planned work can fail.
const plannedDelay = 2 * time.Minute

// hasPlannedWork reports whether work is in progress that is no repair, and may affect a node. The empty name stands for
// the whole cluster.
func (c *cluster) hasPlannedWork(node string) bool {
	rec := c.rec
	if rec.Failover != nil {
		return rec.Failover.Kind == state.KindSwitchover
	}
	if _, stopped := rec.StoppedReplication[node]; stopped || rec.Releasing() {
		return true
	}
	// An operation counts, unless it is a background job such as a backup, or only waits: for an operator or a deadline
	// (Settled), for its scheduled time, or for a maintenance window (Run.Window).
	scheduled := switchover.Scheduled(rec)
	for _, op := range rec.ActiveOperations() {
		waits := op.Phase.Settled || scheduled != nil && scheduled.ID == op.ID
		if op.Job == nil && !waits {
			return rec.Run == nil || rec.Run.Window == nil
		}
	}
	if _, stopped := restore.StopsWrites(rec); stopped {
		return true // it is held
	}
	if rec.Run == nil || rec.Run.Window != nil {
		return false
	}
	// A run is one execution of a plan. One that the leader has started by itself (TriggerReconcile) is a repair,
	// unless it restarts a server or copies logical slots.
	isElective := func(s state.RunStep) bool { return s.Kind == state.StepRestart || s.Kind == state.StepSlots }
	return rec.Run.Trigger != state.TriggerReconcile || slices.ContainsFunc(rec.Run.Steps, isElective)
}

// hasLostNode reports whether a member is unreachable. A new leader first gives the members time to report.
func (c *cluster) hasLostNode() bool {
	for name := range c.rec.Members {
		view := c.obs.Nodes[name]
		if !view.Reachable && view.SinceReport >= state.FirstReportLimit {
			return true
		}
	}
	return false
}

// hasLongWork reports whether work whose duration grows with the data justifies a condition. A restore that has stopped
// writes and work on the primary justify any condition. Work on other nodes does not justify an outage. node is empty
// for a condition of the whole cluster.
func (c *cluster) hasLongWork(effect plannedEffect, node string) bool {
	if _, stopped := restore.StopsWrites(c.rec); stopped || isBusy(c.obs.Nodes[c.rec.Primary]) {
		return true
	}
	if effect == plannedOutage {
		return false
	}
	if node != "" && c.rec.Assignments[node].HoldsData() {
		return isBusy(c.obs.Nodes[node])
	}
	// The cluster waits for all nodes, and a new node for its turn.
	for _, view := range c.obs.Nodes {
		if isBusy(view) {
			return true
		}
	}
	return false
}

// isBusy reports whether a node copies or converts data, or replays a backlog, and is not known to have stalled.
func isBusy(view state.NodeView) bool {
	r := view.Report
	activity := r.Activity
	// A restore prepares its copy of the data in the background, which has its own activity.
	if activity == nil && r.Staging != nil {
		activity = r.Staging.Activity
	}
	if activity != nil {
		long := []state.StepKind{state.StepClone, state.StepRewind, state.StepRestore, state.StepUpgrade}
		return activity.Stall == nil && slices.Contains(long, activity.Step)
	}
	replaysBacklog := r.NotStreamingFor > 0 && r.Server.ReplayPending && r.Server.ReplayWait == ""
	return replaysBacklog || fetchesFromArchive(r)
}
