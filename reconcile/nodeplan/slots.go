package nodeplan

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// SlotsToAdvance returns the inactive slots of a running server that retain more WAL than their consumers need, each
// with its new RestartLSN. needed is the result of state.Reports.SlotPositions.
//
// Whichever node becomes the upstream of a standby then has the WAL that it needs, and little more. A standby's slot for
// the primary follows its own replay, because an old primary gets missing WAL through pg_rewind. Unassigned slots are
// not advanced, because a client may still need their WAL.
func SlotsToAdvance(a state.Assignment, s pg.Server, needed map[string]pg.LSN) (slots []pg.Slot) {
	if len(needed) == 0 {
		return nil
	}
	for _, slot := range s.Slots {
		if _, assigned := slices.BinarySearch(a.Slots, slot.Name); !assigned || slot.Active || slot.RestartLSN == 0 {
			continue
		}
		target, known := needed[slot.Name]
		if s.Recovery && (!known || s.ReplayLSN < target) {
			target = s.ReplayLSN
		}
		if target > slot.RestartLSN {
			slot.RestartLSN = target
			slots = append(slots, slot)
		}
	}
	return slots
}
