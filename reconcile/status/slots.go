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
	list := copyWarnings(rec, obs)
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

func lostSlots(rec *state.Record) (list []string) {
	for _, s := range rec.Slots {
		if problem := s.Problem(); problem != "" {
			list = append(list, problem)
		}
	}
	return list
}

// copyWarnings lists the promotable standbys on which a logical slot would not survive a failover now, and those that
// cannot advance their copies.
func copyWarnings(rec *state.Record, obs state.Observed) (list []string) {
	for _, node := range copyHolders(rec, obs) {
		r := obs.Nodes[node].Report
		if missing := rec.Slots.MissingOn(r.Server); len(missing) > 0 {
			list = append(list, fmt.Sprintf("standby %s has no copy of %s yet, which a failover to it would lose",
				node, state.DescribeSlots(missing)))
		} else if r.SlotCopies.Problem != "" {
			list = append(list, fmt.Sprintf("standby %s retains more and more WAL: %s", node, r.SlotCopies.Problem))
		}
	}
	return list
}

// copyHolders returns the running standbys that should have copies of the logical slots.
func copyHolders(rec *state.Record, obs state.Observed) (nodes []string) {
	if len(rec.Slots) == 0 || rec.Releasing() {
		return nil
	}
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if view := obs.Nodes[n.Name]; n.Promotable() && n.Name != rec.Primary && view.Running() && view.Report.Server.Recovery &&
			!rec.OnOldVersion(n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// SlotStatus is a replication slot of the primary, or a logical slot that is lost.
type SlotStatus struct {
	pg.Slot
	Logical bool `json:"logical"`
	// RetainedBytes is how much WAL the primary keeps for the slot.
	RetainedBytes int64 `json:"retained_bytes"`
	// LagBytes is how much WAL the consumer of a logical slot has not confirmed.
	LagBytes int64 `json:"lag_bytes,omitempty"`
	// Copies are the standbys on which a logical slot would survive a failover. MissingOn are the other running standbys
	// that can be promoted.
	Copies    []string `json:"copies,omitempty"`
	MissingOn []string `json:"missing_on,omitempty"`
	// Problem is why a logical slot is lost, and the remedy; empty if its consumer has missed no change.
	Problem string `json:"problem,omitempty"`
}

// logicalSlots returns the logical slots of the cluster state, and those that only the primary's report has yet.
func logicalSlots(rec *state.Record, obs state.Observed) (list []SlotStatus) {
	primary, holders := obs.Nodes[rec.Primary].Report.Server, copyHolders(rec, obs)
	slots := slices.Clone(rec.Slots)
	for _, slot := range primary.LogicalSlots {
		if _, known := slots.Named(slot.Name); !known {
			slots = append(slots, state.LogicalSlot{SlotDefinition: slot.Definition()})
		}
	}
	for _, known := range slots {
		slot, found := primary.LogicalSlot(known.Name)
		slot.Name = known.Name
		s := SlotStatus{Slot: slot, Logical: true, RetainedBytes: int64(primary.HeldBy(slot)), Problem: known.Problem()}
		if found {
			s.LagBytes = int64(slot.ConfirmedLSN.Behind(primary.LSN))
		}
		for _, node := range holders {
			if slices.Contains(rec.Slots.MissingOn(obs.Nodes[node].Report.Server), known.Name) {
				s.MissingOn = append(s.MissingOn, node)
			} else if known.State == state.SlotProtected {
				s.Copies = append(s.Copies, node)
			}
		}
		list = append(list, s)
	}
	return list
}
