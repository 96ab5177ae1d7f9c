package status

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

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
	primary, holders := obs.Nodes[rec.Primary].Report.Server, health.CopyHolders(rec, obs)
	slots := slices.Clone(rec.Slots)
	for _, slot := range primary.LogicalSlots {
		if _, known := slots.Named(slot.Name); !known {
			slots = append(slots, state.LogicalSlot{SlotDefinition: slot.Definition()})
		}
	}
	for _, known := range slots {
		slot, found := primary.LogicalSlot(known.Name)
		// A lost slot may no longer exist on the primary.
		slot.Name = known.Name
		s := SlotStatus{Slot: slot, Logical: true, RetainedBytes: int64(primary.HeldBy(slot)), Problem: known.Problem()}
		if found {
			s.LagBytes = int64(slot.ConfirmedLSN.Behind(primary.LSN))
		}
		// Standbys keep copies only of protected slots, which are those whose consumer has missed no change.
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
