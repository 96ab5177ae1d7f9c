package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// UndeclaredSlot is a replication slot that belongs to no node, and that the spec does not declare.
type UndeclaredSlot struct {
	Name string `json:"name"`
	// Kind is "physical" or "logical".
	Kind   string `json:"kind"`
	Active bool   `json:"active"`
	// HeldBytes is how much WAL the server retains for the slot.
	HeldBytes pg.Bytes `json:"held_bytes"`
}

// UndeclaredSlots returns the slots of a running server that are not in its assignment, physical slots first.
// PostgreSQL's own pg.ConflictSlot is excluded.
func (a Assignment) UndeclaredSlots(s pg.Server) []UndeclaredSlot {
	var list []UndeclaredSlot
	add := func(slot pg.Slot, kind string) {
		list = append(list, UndeclaredSlot{slot.Name, kind, slot.Active, s.HeldBy(slot)})
	}
	for _, slot := range s.Slots {
		internal := strings.HasPrefix(slot.Name, pg.SlotPrefix) ||
			slot.Name == pg.ConflictSlot && a.Server.Version >= pg.ConflictSlotVersion
		if _, assigned := slices.BinarySearch(a.Slots, slot.Name); !assigned && !internal {
			add(slot, "physical")
		}
	}
	for _, slot := range s.LogicalSlots {
		if !a.declaresLogical(slot.Name) && !a.Protects(slot.Name) {
			add(slot, "logical")
		}
	}
	return list
}

// Declares reports whether a slot is one of the assigned ones, physical or logical.
func (a Assignment) Declares(slot string) bool {
	_, physical := slices.BinarySearch(a.Slots, slot)
	return physical || a.declaresLogical(slot)
}

// Protects reports whether a slot is in ProtectedSlots.
func (a Assignment) Protects(slot string) bool {
	return slices.ContainsFunc(a.ProtectedSlots, func(s pg.SlotDefinition) bool { return s.Name == slot })
}

func (a Assignment) declaresLogical(slot string) bool {
	return slices.ContainsFunc(a.LogicalSlots, func(s spec.Slot) bool { return s.Name == slot })
}

// UnwantedSlots returns the names of the slots that are dropped when the assignment is applied: slots of removed nodes,
// physical slots that have lost their WAL, and those in DropSlots.
func (a Assignment) UnwantedSlots(s pg.Server) []string {
	var names []string
	for _, slot := range s.Slots {
		_, assigned := slices.BinarySearch(a.Slots, slot.Name)
		lost := assigned && slot.WALStatus == "lost"
		ofRemovedNode := !assigned && strings.HasPrefix(slot.Name, pg.SlotPrefix)
		dropped := !assigned && slices.Contains(a.DropSlots, slot.Name)
		if lost || ofRemovedNode || dropped {
			names = append(names, slot.Name)
		}
	}
	return append(names, a.UnwantedLogicalSlots(s)...)
}

// UnwantedLogicalSlots returns the logical slots among UnwantedSlots.
func (a Assignment) UnwantedLogicalSlots(s pg.Server) (names []string) {
	for _, slot := range s.LogicalSlots {
		if slices.Contains(a.DropSlots, slot.Name) {
			names = append(names, slot.Name)
		}
	}
	return names
}

// SlotsToCreate returns the declared logical slots that a running primary lacks, and that are not among those that the
// cluster has had.
func (a Assignment) SlotsToCreate(s pg.Server, had LogicalSlots) []spec.Slot {
	if len(a.LogicalSlots) == 0 || a.Role() != RolePrimary || !acceptsWrites(s) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.LogicalSlots), func(declared spec.Slot) bool {
		_, exists := s.LogicalSlot(declared.Name)
		_, existed := had.Named(declared.Name)
		return exists || existed
	})
}

// setReplication records that an operator has stopped or started the replication to a standby. Repeating a request has
// no effect. The planner then changes the node's assignment.
func (r *Record) setReplication(at time.Time, by string, cmd SetReplication) error {
	if _, known := r.Members[cmd.Node]; !known || cmd.Node == r.Primary {
		return fmt.Errorf("%w: node %s is not a standby", ErrStale, cmd.Node)
	}
	if _, stopped := r.StoppedReplication[cmd.Node]; stopped == cmd.Stopped {
		return nil
	}
	message := "replication to node %s is started again"
	r.StoppedReplication = withoutEntry(r.StoppedReplication, cmd.Node)
	if cmd.Stopped {
		message = "replication to node %s is stopped until an operator starts it again"
		r.StoppedReplication = withEntry(r.StoppedReplication, cmd.Node, Pause{By: by, At: at})
	}
	r.addEvent(at, Event{
		Kind: EventPause, Severity: Warning, Node: cmd.Node, Message: fmt.Sprintf(message, cmd.Node),
		Reason: "requested by " + by,
	})
	return nil
}

// ReplicationStopped is the reason given for a standby whose replication an operator has stopped.
const ReplicationStopped = "its replication was stopped: ramctrl nodes replication start starts it again"

// AwaitedReplication returns the blocker for a step that needs replication to a node, if an operator has stopped that
// replication. Otherwise it returns an empty string.
func (r *Record) AwaitedReplication(node string) string {
	if _, stopped := r.StoppedReplication[node]; !stopped {
		return ""
	}
	return fmt.Sprintf("replication to node %s, which an operator has stopped: "+
		"ramctrl nodes replication start %[1]s starts it again", node)
}
