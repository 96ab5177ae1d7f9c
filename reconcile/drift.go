package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// describeChanges describes the differences between two assignments, as the reason of a step.
func (d *serverPlanner) describeChanges(from, to state.Assignment) string {
	var parts []string
	if names := pgconf.ChangedSettings(from.Settings, to.Settings, d.major()); len(names) > 0 {
		parts = append(parts, strings.Join(names, ", "))
	}
	if from.TLSCAFile != to.TLSCAFile {
		parts = append(parts, "certificates from a different CA")
	}
	if from.TLS != to.TLS {
		parts = append(parts, to.TLS.DescribeChange(from.TLS))
	}
	if !state.EqualLists(from.HBA, to.HBA) {
		parts = append(parts, "pg_hba.conf")
	}
	if !state.EqualLists(from.Ident, to.Ident) {
		parts = append(parts, "pg_ident.conf")
	}
	if !from.DriftPolicy.Equal(to.DriftPolicy) {
		parts = append(parts, "drift policy")
	}
	if !state.EqualLists(from.Slots, to.Slots) {
		parts = append(parts, slotChanges(from.Slots, to.Slots))
	}
	if from.Upstream() != nil && to.Upstream() != nil && *from.Upstream() != *to.Upstream() {
		parts = append(parts, "upstream node "+to.Upstream().Node)
	}
	if from.KeepsOriginalUpstream() && !to.KeepsOriginalUpstream() {
		parts = append(parts, "ram's replication role and slot")
	}
	if to.Data.CatchingUp && !from.Data.CatchingUp {
		parts = append(parts, "its WAL is damaged and must be received again")
	}
	if from.Data.CatchingUp && !to.Data.CatchingUp {
		parts = append(parts, "it has caught up")
	}
	if to.FinishesReplay() && !from.FinishesReplay() {
		parts = append(parts, "commits wait for it, so WAL replay is resumed")
	}
	if to.Upgrade != nil && to.Upgrade.Stage == state.UpgradeCleanUp && from.Upgrade != nil && from.Upgrade.Stage != state.UpgradeCleanUp {
		parts = append(parts, "remove the data directory of the old version")
	}
	if from.Upgrade != nil && to.Upgrade == nil {
		parts = append(parts, "the major upgrade has ended")
	}
	if from.Data.KeepOldCopy && !to.Data.KeepOldCopy {
		parts = append(parts, "the restore has ended")
	}
	if to.Restart < from.Restart {
		parts = append(parts, "the restart is canceled, because PostgreSQL would not start again")
	}
	if len(parts) == 0 {
		return "the node's assignment changed"
	}
	return strings.Join(parts, "; ")
}

func slotChanges(from, to []string) string {
	var parts []string
	for _, name := range to {
		if _, found := slices.BinarySearch(from, name); !found {
			parts = append(parts, "create slot "+name)
		}
	}
	for _, name := range from {
		if _, found := slices.BinarySearch(to, name); !found {
			parts = append(parts, "drop slot "+name)
		}
	}
	return strings.Join(parts, ", ")
}

// DriftToRevert returns the manual changes on a node's running server that the planner reverts.
func DriftToRevert(current state.Assignment, view state.NodeView) []state.Drift {
	if !view.Running() {
		return nil
	}
	return slices.Concat(view.Report.Drift, slotDrift(current, view.Report))
}

// slotDrift returns the replication slots that have to be created again, because they were dropped or PostgreSQL has
// marked them as lost.
func slotDrift(current state.Assignment, r state.Report) []state.Drift {
	return slices.DeleteFunc(unusableSlots(current, r), func(x state.Drift) bool {
		return current.Role() == state.RolePrimary && x.Have == state.SlotDropped &&
			current.DriftPolicy.Keeps(x.Path, current.Server.Version)
	})
}

// unusableSlots returns the assigned physical slots that were dropped or are lost.
func unusableSlots(current state.Assignment, r state.Report) []state.Drift {
	if r.Server.State != pg.ServerRunning || r.AppliedSerial < current.Serial || hasAllSlots(current.Slots, r.Server.Slots) {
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
	current, r := d.rec.Assignments[d.primary.Name], d.obs.Nodes[d.primary.Name].Report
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

// addDrift adds a node's manual changes to the changes of the plan.
func (d *builder) addDrift(n spec.Node, drift []state.Drift) {
	c := Change{Action: ActionUpdate, Object: "node " + n.Name, Drift: true}
	for _, x := range drift {
		c.Attributes = append(c.Attributes, Attribute{
			Action: ActionUpdate, Name: fmt.Sprintf("%s (%s)", x.Name, x.Where), Old: x.Have, New: x.Want,
		})
	}
	d.plan.Changes = append(d.plan.Changes, c)
}

// warnOfOverrides warns of role and database settings that conflict with the desired spec, except those that are
// already reported as drift.
func (d *reviewer) warnOfOverrides() {
	r := d.obs.Nodes[d.primary.Name].Report
	if r.Diagnostics == nil {
		return
	}
	for _, o := range pgconf.Overrides(d.desired, r.Diagnostics.RoleSettings) {
		if !slices.ContainsFunc(r.Drift, func(x state.Drift) bool { return x.Where == o.Scope && x.Name == o.Name }) {
			d.out.warn("%s", o.Describe())
		}
	}
}
