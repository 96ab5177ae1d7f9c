package planner

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// DriftToRevert returns the manual changes on a node's running server that the planner reverts.
func DriftToRevert(current state.Assignment, view state.NodeView) []state.Drift {
	if !view.Running() {
		return nil
	}
	return slices.Concat(view.Report.Drift, slotDrift(current, view.Report))
}

// slotDrift returns the replication slots that have to be created again, because they were dropped or PostgreSQL has
// marked them as lost. It omits a slot that was dropped on the primary if the drift policy keeps that manual change.
func slotDrift(current state.Assignment, r state.Report) []state.Drift {
	return slices.DeleteFunc(unusableSlots(current, r), func(x state.Drift) bool {
		droppedOnPrimary := current.Role() == state.RolePrimary && x.Have == state.SlotDropped
		return droppedOnPrimary && current.DriftPolicy.Keeps(x.Path, current.Server.Version)
	})
}

// unusableSlots returns the assigned physical slots that were dropped or are lost. It returns nil until the agent has
// applied the assignment on a running server, because the slots may be yet to be created.
func unusableSlots(current state.Assignment, r state.Report) []state.Drift {
	if r.Server.State != pg.ServerRunning || !r.HasFinished(current) || hasAllSlots(current.Slots, r.Server.Slots) {
		return nil
	}
	have := make(map[string]pg.Slot, len(r.Server.Slots))
	for _, s := range r.Server.Slots {
		have[s.Name] = s
	}
	var drift []state.Drift
	for _, name := range current.Slots {
		if s, ok := have[name]; !ok {
			drift = append(drift, state.SlotDrift(name, state.SlotDropped))
		} else if s.WALStatus == "lost" {
			drift = append(drift, state.SlotDrift(name, "lost"))
		}
	}
	return drift
}

// staysAbsent reports whether a declared physical slot was dropped on the primary, and the drift policy keeps that
// change. The slot then counts as undeclared until it exists on the primary again. Its copies on the standbys are
// dropped, because they would retain WAL indefinitely.
func (d *cluster) staysAbsent(slot string) bool {
	current := d.rec.Assignments[d.primary.Name]
	r := d.obs.Nodes[d.primary.Name].Report
	switch {
	case !d.desired.Drift.Keeps(spec.SlotsPath+slot, d.major()):
		return false
	case slices.Contains(current.AbsentSlots, slot):
		return !slices.ContainsFunc(r.Server.Slots, func(s pg.Slot) bool { return s.Name == slot })
	}
	return slices.Contains(unusableSlots(current, r), state.SlotDrift(slot, state.SlotDropped))
}

// hasAllSlots reports whether exactly the wanted slots exist, in the same order, and none is lost. It is the fast path
// for the common case.
func hasAllSlots(want []string, have []pg.Slot) bool {
	return slices.EqualFunc(want, have, func(name string, s pg.Slot) bool {
		return s.Name == name && s.WALStatus != "lost"
	})
}
