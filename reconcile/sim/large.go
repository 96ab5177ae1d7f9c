package sim

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// NewConverged returns a World that has converged to desired. It is meant for clusters too large to simulate round by
// round: once the first standby has its assignment, all others receive a copy of it. It returns nil if the plan does
// not become empty.
func NewConverged(desired *spec.Cluster) *World {
	w := New(1, desired)
	w.skipChecks = true
	w.mustPropose(state.Command{AcceptSpec: &state.AcceptSpec{Spec: desired, Trigger: state.TriggerApply}})
	for len(w.Record.Assignments) < 2 {
		w.round()
	}
	w.assignAll()
	for range 30 {
		if w.round() {
			return w
		}
	}
	return nil
}

// assignAll copies the first standby's assignment to every unassigned node.
func (w *World) assignAll() {
	primary := w.Record.Assignments[w.Record.Primary]
	var model state.Assignment
	for _, a := range w.Record.Assignments {
		if a.Role() == state.RoleStandby {
			model = a
		}
	}
	change := state.StateChange{Revision: w.Record.Revision}
	for _, n := range w.Record.Spec.Nodes {
		if _, assigned := w.Record.Assignments[n.Name]; !assigned {
			a := assignmentLike(model, primary, n)
			change.Assignments = append(change.Assignments, a)
		}
	}
	w.mustPropose(state.Command{BeginStep: &state.BeginStep{Step: "all", Change: change}})
}

func assignmentLike(a, primary state.Assignment, n spec.Node) state.Assignment {
	upstream := *a.Upstream()
	upstream.Slot = pg.SlotName(n.Name)
	a.Node = n.Name
	a.Serial = 1
	a.Duty.Follow.Upstream = &upstream
	a.Server.Host = n.Host
	a.Server.Port = n.Ports.Postgres
	a.Server.DataDir = n.DataDir
	a.Settings = maps.Clone(a.Settings)
	a.Settings["listen_addresses"] = n.Host
	a.Slots = nil
	if n.Promotable() {
		others := slices.DeleteFunc(slices.Clone(primary.Slots), func(s string) bool { return s == upstream.Slot })
		a.Slots = append(others, pg.SlotName(primary.Node))
		slices.Sort(a.Slots)
	}
	return a
}
