package nodeplan

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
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
		followsReplay := !known || s.ReplayLSN < target
		if s.Recovery && followsReplay {
			// PostgreSQL advances a standby's slot only up to the replay position.
			target = s.ReplayLSN
		}
		if target > slot.RestartLSN {
			slot.RestartLSN = target
			slots = append(slots, slot)
		}
	}
	return slots
}

// CopiesSlots reports whether a standby can make and advance copies of logical slots now: it streams the history of
// the assigned primary.
func CopiesSlots(a state.Assignment, host HostState) bool {
	follows := a.Duty.Kind == state.DutyFollow && a.Release() == nil && !a.KeepsOriginalUpstream()
	streams := host.LoadedSerial == a.Serial && host.Server.State == pg.ServerRunning && host.Server.Receiver.Streaming()
	return len(a.ProtectedSlots) > 0 && follows && streams
}

// SlotsToCopy returns the logical slots that a standby must load from new copies.
func SlotsToCopy(a state.Assignment, s pg.Server) []pg.SlotDefinition {
	return slices.DeleteFunc(slices.Clone(a.ProtectedSlots), func(want pg.SlotDefinition) bool {
		_, valid := s.ValidSlot(want)
		return valid
	})
}

// CopyBlocker returns why a running standby would not start if it had all ProtectedSlots, or an empty string. It must be
// able to start with its current settings too, to which it returns if it rejects the assigned ones.
func CopyBlocker(a state.Assignment, s pg.Server) string {
	s.LogicalSlots = slices.DeleteFunc(slices.Clone(s.LogicalSlots), func(have pg.Slot) bool { return a.Protects(have.Name) })
	for _, want := range a.ProtectedSlots {
		s.LogicalSlots = append(s.LogicalSlots, pg.Slot{Name: want.Name})
	}
	for _, settings := range []map[string]string{a.Settings, s.Settings} {
		if blockers := pgconf.StartBlockers(settings, s, a.Server.Version); len(blockers) > 0 {
			return blockers[0]
		}
	}
	return ""
}

// CopyHistory identifies the WAL history for which a standby has staged copies of logical slots. It changes with a
// failover, a clone and a rewind, after which the standby may lack the WAL to which the copies refer.
type CopyHistory struct{ term, generation, rewoundForTerm uint64 }

// CopyHistoryOf returns the history of a data directory under an assignment.
func CopyHistoryOf(a state.Assignment, d pg.DataDirectory) CopyHistory {
	return CopyHistory{a.Term, d.Generation, d.RewoundForTerm}
}

// InstallsCopy reports whether a server that is about to start loads a copy that was staged for the given history.
func InstallsCopy(a state.Assignment, d pg.DataDirectory, slot pg.SlotDefinition, staged CopyHistory) bool {
	return a.Duty.Kind == state.DutyFollow && CopyHistoryOf(a, d) == staged && slices.Contains(a.ProtectedSlots, slot)
}

// A slot is not staged again while it has caused maxCopyRestarts restarts within copyRestartPeriod.
const maxCopyRestarts, copyRestartPeriod = 3, time.Hour

// CopyRestart is a start of a standby for which the copy of a slot was staged.
type CopyRestart struct {
	History CopyHistory
	Slot    pg.SlotDefinition
	At      time.Time
	// Dropped is set once the slot is no longer protected. Another slot may have its name later.
	Dropped bool
}

// CopyRestarts is a list of restarts. Its methods do not modify it.
type CopyRestarts []CopyRestart

// Recent returns the restarts that still count, and marks those for slots that an assignment does not protect.
func (l CopyRestarts) Recent(a state.Assignment, now time.Time) (recent CopyRestarts) {
	for _, r := range l {
		if now.Sub(r.At) < copyRestartPeriod {
			r.Dropped = r.Dropped || !a.Protects(r.Slot.Name)
			recent = append(recent, r)
		}
	}
	return recent
}

// firstMinSlotAge is the result of MinSlotAge after one restart for a slot that was then dropped.
const firstMinSlotAge = 15 * time.Second

// MinSlotAge returns how long an undeclared slot must have existed before a standby is restarted for it. It is zero unless
// a recent restart was for a slot that has been dropped since, and doubles with each such restart. A client that keeps
// creating and dropping slots therefore causes few restarts.
func (l CopyRestarts) MinSlotAge(history CopyHistory, now time.Time) (age time.Duration) {
	var previous time.Time // one restart has an entry for each of its slots
	for _, r := range l {
		counts := r.History == history && now.Sub(r.At) < copyRestartPeriod
		if counts && r.Dropped && !r.At.Equal(previous) {
			age = max(2*age, firstMinSlotAge)
			previous = r.At
		}
	}
	return age
}

// Blocker returns why another restart for a slot is unlikely to help, or an empty string.
func (l CopyRestarts) Blocker(history CopyHistory, slot pg.SlotDefinition, now time.Time) string {
	n := 0
	for _, r := range l {
		counts := r.History == history && now.Sub(r.At) < copyRestartPeriod
		if counts && r.Slot == slot && !r.Dropped {
			n++
		}
	}
	if n < maxCopyRestarts {
		return ""
	}
	return fmt.Sprintf("the standby was restarted for it %d times within an hour, and has no valid copy: correct the "+
		"cause in the logs of ramd and PostgreSQL, and restart ramd to retry sooner", n)
}
