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

// describeChanges names what differs between two assignments, for the reason of a step.
func (d *planner) describeChanges(from, to state.Assignment) string {
	var parts []string
	if names := pgconf.ChangedSettings(from.Settings, to.Settings, d.major()); len(names) > 0 {
		parts = append(parts, strings.Join(names, ", "))
	}
	if from.TLSCAFile != to.TLSCAFile {
		parts = append(parts, "certificates of another authority")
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
	if !state.EqualLists(from.Slots, to.Slots) {
		parts = append(parts, slotChanges(from.Slots, to.Slots))
	}
	if from.Upstream != nil && to.Upstream != nil && *from.Upstream != *to.Upstream {
		parts = append(parts, "upstream "+to.Upstream.Node)
	}
	if from.FollowsAsBefore() && !to.FollowsAsBefore() {
		parts = append(parts, "replication role and slot of ram")
	}
	if to.CatchingUp && !from.CatchingUp {
		parts = append(parts, "its WAL is damaged and must be received again")
	}
	if to.FinishReplay && !from.FinishReplay {
		parts = append(parts, "commits wait for it, so WAL replay is resumed")
	}
	if to.Restart < from.Restart {
		parts = append(parts, "the restart is cancelled, because PostgreSQL would not start again")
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

// slotDrift returns the replication slots that somebody dropped, or that PostgreSQL has marked
// as lost.
func slotDrift(current state.Assignment, r state.Report) []state.Drift {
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
			drift = append(drift, state.Drift{Where: "slot", Name: name, Have: "dropped", Want: "present"})
		} else if s.WALStatus == "lost" {
			drift = append(drift, state.Drift{Where: "slot", Name: name, Have: "lost", Want: "present"})
		}
	}
	return drift
}

// hasAllSlots reports whether exactly the wanted slots are there, in the same order and none of
// them lost. That is nearly always so, and cheap to find out.
func hasAllSlots(want []string, have []pg.Slot) bool {
	return slices.EqualFunc(want, have, func(name string, s pg.Slot) bool {
		return s.Name == name && s.WALStatus != "lost"
	})
}

// addDrift adds what somebody changed by hand on a node to the changes of the plan.
func (d *planner) addDrift(n spec.Node, drift []state.Drift) {
	c := Change{Action: ActionUpdate, Object: "node " + n.Name, Drift: true}
	for _, x := range drift {
		c.Attributes = append(c.Attributes, Attribute{
			Action: ActionUpdate, Name: fmt.Sprintf("%s (%s)", x.Name, x.Where), Old: x.Have, New: x.Want,
		})
	}
	d.plan.Changes = append(d.plan.Changes, c)
}
