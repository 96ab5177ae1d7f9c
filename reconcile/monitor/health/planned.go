package health

import (
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// plannedEffect is the way in which planned work can cause a condition.
type plannedEffect int

const (
	// unplanned is for a condition that planned work does not cause.
	unplanned plannedEffect = iota
	// plannedOutage is an effect on clients. Only work that stops writes causes it.
	plannedOutage
	// plannedTransition is a state through which a node passes during work on it, or the cluster during work on any
	// node.
	plannedTransition
	// plannedOnPrimary is a state of the cluster that only work on the primary prolongs.
	plannedOnPrimary
	// plannedProgress is the work itself, even if it runs in the background.
	plannedProgress
)

// plannedDelay is the least delay of an alert that planned work may have caused. The alert is not suppressed
// altogether, because planned work can fail.
const plannedDelay = 2 * time.Minute

// rebootDelay is the least delay of an alert that the reboot of a reserved host may have caused. A reservation can last
// much longer, but a host that has not returned by then needs attention.
const rebootDelay = 15 * time.Minute

// workMemory is how long after its end planned work may still cause a condition to appear.
const workMemory = 10 * time.Second

// plannedWork holds until when planned work may cause a condition, by what it affects. The zero value has none.
type plannedWork struct {
	// anything is for work of any kind, and layout for work that may change the roles of the nodes.
	anything, layout time.Time
	// writes is for work that may stop writes, and endpoint for the rollout of an endpoint that is not served yet.
	writes, endpoint time.Time
	// nodes is for work on each node.
	nodes map[string]time.Time
}

// observe records the work that is in progress at the time now. The steps that follow from a fault, such as the start
// of a server or its reconnection, are part of the same run, but excuse nothing.
func (w *plannedWork) observe(c *cluster, now time.Time) {
	if w.nodes == nil {
		w.nodes = map[string]time.Time{}
	}
	maps.DeleteFunc(w.nodes, func(_ string, until time.Time) bool { return !now.Before(until) })
	until := now.Add(workMemory)
	for node := range c.rec.StoppedReplication {
		w.nodes[node] = until
	}
	if c.holdsClients() {
		w.writes = until
	}
	if !c.hasPlannedWork() {
		return
	}
	w.anything = until
	var stopped []string
	if run := c.rec.Run; run != nil {
		for _, s := range run.Steps {
			if c.stopsServer(s) {
				stopped = append(stopped, s.Node)
				w.nodes[s.Node] = until
			}
			if s.State == state.StepRunning && (s.Kind == state.StepConfigure || s.Kind == state.StepSlots) {
				w.nodes[s.Node] = until
			}
		}
	}
	if c.operationDisrupts(state.DisruptsStandby) {
		for node := range c.rec.Members {
			if node != c.rec.Primary {
				w.nodes[node] = until
			}
		}
	}
	if c.stopsWrites(stopped) {
		w.writes = until
	}
	// Without an operation, the run carries out a new spec or an operator's request.
	isOperation := func(op state.Operation) bool { return op.Job == nil && !op.Phase.Settled }
	isRollout := !slices.ContainsFunc(c.rec.ActiveOperations(), isOperation)
	if isRollout || len(w.nodes) > 0 {
		w.layout = until
	}
	if holder := c.obs.Nodes[c.rec.Endpoint.Node].Report.Endpoint; isRollout && (holder == nil || holder.Waiting != "") {
		w.endpoint = until
	}
}

// mayCause reports whether recent work may have caused a condition.
func (w *plannedWork) mayCause(rec *state.Record, found state.Condition, now time.Time) bool {
	effect := ruleOf(found.Code).planned
	node := found.Node
	switch {
	case now.Before(w.writes):
		return true // every node depends on the primary
	case effect == plannedOutage:
		return found.Code == state.EndpointUnavailable && now.Before(w.endpoint)
	case effect == plannedProgress:
		return now.Before(w.anything)
	case node == "":
		return now.Before(w.layout)
	}
	// A cascading standby receives no WAL while its upstream is down.
	cascadeStops := rec.Assignments[node].Cascaded() && now.Before(w.nodes[rec.SenderOf(node)])
	return now.Before(w.nodes[node]) || cascadeStops
}

// rebootCauses reports whether a condition is one of a reserved host, and is normal while that goes down or starts. Its
// effects on the cluster, such as blocked writes, are not.
func (c *cluster) rebootCauses(found state.Condition) bool {
	isReserved := found.Node != "" && found.Node == c.rec.ReservedNode()
	return isReserved && (found.Code == state.NodeUnreachable || ruleOf(found.Code).planned == plannedTransition)
}

// stopsServer reports whether a step keeps the server of its node from working. The steps of most operations do so only
// in a phase with a disruption.
func (c *cluster) stopsServer(s state.RunStep) bool {
	switch s.Kind {
	case state.StepJoin, state.StepInit, state.StepClone:
		// A new node has no server while it waits for its turn.
		return s.State == state.StepRunning || s.State == state.StepPending
	case state.StepRestart, state.StepRetire, state.StepReaddress, state.StepAdopt:
		return s.State == state.StepRunning
	case state.StepRestore:
		// A restore of the cluster stages its copy beside the running server. Its phases show when that is stopped.
		return s.State == state.StepRunning && c.rec.ActiveOperation(restore.Name) == nil && !c.obs.Nodes[s.Node].Running()
	}
	return false
}

// stopsWrites reports whether planned work, which has stopped the servers of the given nodes, leaves no primary or too
// few standbys.
func (c *cluster) stopsWrites(stopped []string) bool {
	rec := c.rec
	hasNoPrimary := rec.SystemID == 0 || rec.Failover != nil || slices.Contains(stopped, rec.Primary)
	if hasNoPrimary || rec.Releasing() || c.operationDisrupts(state.DisruptsWrites) {
		return true
	}
	set := AwaitedStandbys(rec, rec.Sync.Target())
	left := slices.DeleteFunc(slices.Clone(set.Members), func(node string) bool { return slices.Contains(stopped, node) })
	return len(left) < len(set.Members) && len(left) < set.K
}

func (c *cluster) operationDisrupts(d state.Disruption) bool {
	return slices.ContainsFunc(c.rec.ActiveOperations(), func(op state.Operation) bool { return op.Phase.Disruption == d })
}

// holdsClients reports whether a pooler makes its clients wait for a planned change of the primary.
func (c *cluster) holdsClients() bool {
	for _, view := range c.obs.Nodes {
		if pooler := view.Report.Pooler; view.Reachable && pooler != nil && pooler.Held {
			return true
		}
	}
	return false
}

// hasPlannedWork reports whether work is in progress that is no repair.
func (c *cluster) hasPlannedWork() bool {
	rec := c.rec
	if rec.Failover != nil {
		return rec.Failover.Kind == state.KindSwitchover
	}
	if rec.Releasing() {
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

// hasLongWork reports whether work that stops service, and whose duration grows with the data, justifies a condition. A
// restore that has stopped writes and work on the primary's server justify any condition. Work on other nodes does not
// justify an outage. node is empty for a condition of the whole cluster.
func (c *cluster) hasLongWork(effect plannedEffect, node string) bool {
	if _, stopped := restore.StopsWrites(c.rec); stopped || c.isBusy(c.rec.Primary) {
		return true
	}
	if effect == plannedOutage || effect == plannedOnPrimary {
		return false
	}
	if node != "" && c.rec.Assignments[node].HoldsData() {
		return c.isBusy(node)
	}
	// The cluster waits for all nodes, and a new node for its turn.
	for name := range c.obs.Nodes {
		if c.isBusy(name) {
			return true
		}
	}
	return false
}

// isBusy reports whether a node has work that stops its service, and that is not known to have stalled.
func (c *cluster) isBusy(node string) bool {
	work := c.obs.Nodes[node].Report.Work(c.rec)
	return slices.ContainsFunc(work, func(w state.Work) bool { return w.StopsService() && w.Stall == nil })
}

// runWorksInBackground reports whether a node does the work of a running step in the background, and has not stalled.
// Such work justifies the duration of the run, whatever has triggered that, and no other condition.
func (c *cluster) runWorksInBackground() bool {
	if c.rec.Run == nil {
		return false
	}
	for _, view := range c.obs.Nodes {
		for _, w := range view.Report.Work(c.rec) {
			isItsStep := func(s state.RunStep) bool { return s.Kind == w.Step && s.State == state.StepRunning }
			works := view.Reachable && w.Effect == state.WorkInBackground && w.Stall == nil
			if works && slices.ContainsFunc(c.rec.Run.Steps, isItsStep) {
				return true
			}
		}
	}
	return false
}
