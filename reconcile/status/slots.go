package status

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// slotWarnings lists the inactive, undeclared slots on standbys. Typically a client created them while the node was the
// primary, and has since moved to the new primary. On a primary such slots are normal: their client may just be
// restarting.
func slotWarnings(rec *state.Record, obs state.Observed, nodes []NodeStatus) []string {
	list := slotsNotCopied(rec, obs)
	for _, n := range nodes {
		if n.Role != state.RoleStandby {
			continue
		}
		for _, slot := range n.UndeclaredSlots {
			if slot.Active || slot.HeldBytes == 0 {
				continue
			}
			list = append(list, fmt.Sprintf(
				`%s slot %s on standby %s holds %s of WAL, which will grow until the disk is full, `+
					`and no client uses it: drop it with ramctrl psql --node %[3]s -- -c "SELECT pg_drop_replication_slot('%[2]s')", `+
					`or declare it with a slot block in the spec`,
				slot.Kind, slot.Name, n.Name, slot.HeldBytes.Human()))
		}
	}
	return list
}

// slotsNotCopied lists the declared logical slots that would not survive a failover now. PostgreSQL starts to
// synchronize a slot to a standby automatically, but finishes only after the consumer has advanced.
//
// See https://www.postgresql.org/docs/current/logicaldecoding-explanation.html.
func slotsNotCopied(rec *state.Record, obs state.Observed) []string {
	if rec.Spec == nil || !rec.Spec.SyncsSlots() ||
		len(rec.Assignments[rec.Primary].MissingLogicalSlots(obs.Nodes[rec.Primary].Report.Server)) > 0 {
		return nil
	}
	var list []string
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view := obs.Nodes[n.Name]
		if !n.Promotable() || !view.Running() || !view.Report.Server.Recovery {
			continue
		}
		for _, slot := range rec.Spec.Slots {
			copied := slices.ContainsFunc(view.Report.Server.LogicalSlots, func(s pg.Slot) bool { return s.Name == slot.Name && s.Synced })
			if slot.Logical() && !copied {
				list = append(list, fmt.Sprintf("standby %s has no copy of logical slot %s yet, so the consumer "+
					"would miss changes after a failover to it: PostgreSQL completes the copy when the consumer has "+
					"received further changes", n.Name, slot.Name))
			}
		}
	}
	return list
}
