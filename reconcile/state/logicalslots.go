package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// LogicalSlot is a permanent logical slot that a primary has had, whether or not the spec declares it.
type LogicalSlot struct {
	pg.SlotDefinition
	State SlotState `json:"state"`
	// Reason is why the slot was lost; empty in SlotProtected.
	Reason string `json:"reason,omitempty"`
	// Term is the latest term whose primary was observed to have the slot.
	Term uint64 `json:"term"`
	// Declared is set if a spec has declared the slot.
	Declared bool `json:"declared,omitempty"`
	// Fork is the latest failover at which the consumer may have been ahead of the new primary; zero for none.
	Fork SlotFork `json:"fork,omitzero"`
	// NewSince is when a leader first observed the slot, in Unix seconds, as long as it may be the working slot of a tool.
	// Standbys do not copy it yet, because each copy costs a restart. It is zero for any other slot.
	NewSince int64 `json:"new_since,omitempty"`
}

// lastingSlotAge is how long a slot must exist before it is copied, if nothing else shows that it is meant to last.
const lastingSlotAge = time.Minute

// SlotFork is the position at which the WAL of a new primary has left that of the old one.
type SlotFork struct {
	Position
	// ResumeLSN is as in Grant.
	ResumeLSN pg.LSN `json:"resume_lsn"`
}

// SlotState is the state of a LogicalSlot.
type SlotState string

const (
	// SlotProtected means that the consumer has missed no change. Every promotable standby keeps a copy of the slot.
	SlotProtected SlotState = "protected"
	// SlotDiscarded means that the consumer must not continue. The primary drops the slot, which is then SlotLost.
	SlotDiscarded SlotState = "discarded"
	// SlotLost lasts until an operator resets the slot, even if a client creates it again. ram does not create it.
	SlotLost SlotState = "lost"
	// SlotResetting follows the operator's request. The primary drops the slot if it is unusable. It then leaves the
	// cluster state, so that a declared slot is created again.
	SlotResetting SlotState = "resetting"
)

// Lose returns the slot in the state to, which is SlotDiscarded or SlotLost.
func (s LogicalSlot) Lose(to SlotState, format string, args ...any) LogicalSlot {
	s.State = to
	s.Reason = fmt.Sprintf(format, args...)
	s.Fork = SlotFork{}
	s.NewSince = 0
	return s
}

// Problem describes a slot that is lost, with the remedy. It is empty if the slot is protected or being reset.
func (s LogicalSlot) Problem() string {
	if s.State != SlotDiscarded && s.State != SlotLost {
		return ""
	}
	return fmt.Sprintf("logical slot %s is lost, because %s: run ramctrl nodes replication reset %[1]s, and have its consumer "+
		"copy the data again", s.Name, s.Reason)
}

// LogicalSlots is a list of slots, sorted by name.
type LogicalSlots []LogicalSlot

// Named returns a slot, and whether the list has it.
func (l LogicalSlots) Named(name string) (LogicalSlot, bool) {
	return findLast(l, func(s LogicalSlot) bool { return s.Name == name })
}

// Protected returns the slots in SlotProtected.
func (l LogicalSlots) Protected() (slots []pg.SlotDefinition) {
	for _, s := range l {
		if s.State == SlotProtected {
			slots = append(slots, s.SlotDefinition)
		}
	}
	return slots
}

// Lasting returns the slots except those with NewSince.
func (l LogicalSlots) Lasting() LogicalSlots {
	return slices.DeleteFunc(slices.Clone(l), func(s LogicalSlot) bool { return s.NewSince != 0 })
}

// MissingOn returns the names of the protected slots of which a server is not known to have a usable copy.
func (l LogicalSlots) MissingOn(server pg.Server) (names []string) {
	for _, want := range l.Protected() {
		if slot, valid := server.ValidSlot(want); !valid || server.LacksWALOf(slot) {
			names = append(names, want.Name)
		}
	}
	return names
}

// ToDrop returns the names of the slots that the primary must drop.
func (l LogicalSlots) ToDrop(primary pg.Server) (names []string) {
	for _, s := range l {
		slot, found := primary.LogicalSlot(s.Name)
		unusable := found && slotDefect(primary, slot) != ""
		switch {
		case s.State == SlotDiscarded:
			names = append(names, s.Name)
		case s.State == SlotResetting && unusable:
			// A usable slot of this name is one that a client has created since the reset, and must stay.
			names = append(names, s.Name)
		}
	}
	return names
}

// DescribeSlots returns a phrase such as "logical slots a, b".
func DescribeSlots(names []string) string {
	if len(names) == 1 {
		return "logical slot " + names[0]
	}
	return "logical slots " + strings.Join(names, ", ")
}

// slotDefect returns why a consumer cannot use a slot, or an empty string.
func slotDefect(server pg.Server, slot pg.Slot) string {
	switch {
	case slot.Invalidated():
		return "PostgreSQL has invalidated it (see max_slot_wal_keep_size and the server log)"
	case server.LacksWALOf(slot):
		return "the primary lacks the WAL from " + slot.RestartLSN.String()
	}
	return ""
}

// SlotCopies is a standby's progress with the copies of logical slots.
type SlotCopies struct {
	// Loadable are the names of the slots whose copies the server loads when it is restarted, sorted.
	Loadable []string `json:"loadable,omitempty"`
	// Problem is why a copy cannot be made or advanced; empty for none.
	Problem string `json:"problem,omitempty"`
}

// SlotChange replaces Record.Slots. It is rejected unless their current value is Before.
type SlotChange struct {
	Before LogicalSlots `json:"before,omitempty"`
	After  LogicalSlots `json:"after,omitempty"`
	// Assignments take effect together with the change.
	Assignments []Assignment `json:"assignments,omitempty"`
}

// ObservedSlotChange returns the change that brings Record.Slots up to date with the reports, or nil if there is none.
func ObservedSlotChange(rec *Record, obs Observed) *SlotChange {
	// A new primary admits no applications until it has prepared its slots. If that keeps failing, they are given up.
	if change := openWithoutSlots(rec, obs); change != nil {
		return change
	}
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	server := view.Report.Server
	if len(rec.Slots)+len(server.LogicalSlots) == 0 || rec.Spec == nil {
		return nil
	}
	// A slot that the report lacks is considered lost, so only a current report of the working primary counts.
	writable := view.Running() && !server.Recovery && server.LSN != 0
	current := view.Freshness(assigned) == Current && assigned.Term == rec.Term
	if !writable || !current || view.Report.Data.SystemID != rec.SystemID {
		return nil
	}
	if len(assigned.Upgrade().MissingSlots(server)) > 0 && !view.HasApplied(assigned) {
		return nil // it has yet to create the slots that pg_upgrade has discarded
	}
	slots := slices.Clone(rec.Slots)
	// A new slot becomes protected, unless it is being dropped, or serves only one copy of a table.
	for _, slot := range server.LogicalSlots {
		dropping := slices.Contains(assigned.DropSlots, slot.Name) && !view.HasApplied(assigned)
		if _, known := slots.Named(slot.Name); known || slot.CopiesTable() || dropping {
			continue
		}
		added := LogicalSlot{SlotDefinition: slot.Definition(), State: SlotProtected, NewSince: obs.Now.Unix()}
		slots = append(slots, added)
	}
	var next LogicalSlots
	for _, s := range slots {
		if s, stays := s.observe(rec, obs); stays {
			next = append(next, s)
		}
	}
	slices.SortFunc(next, func(a, b LogicalSlot) int { return strings.Compare(a.Name, b.Name) })
	if slices.Equal(next, rec.Slots) {
		return nil
	}
	return &SlotChange{Before: rec.Slots, After: next}
}

// observe returns the next state of a slot, given a current report of the primary, and whether it stays in the list.
func (s LogicalSlot) observe(rec *Record, obs Observed) (next LogicalSlot, stays bool) {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	slot, found := view.Report.Server.LogicalSlot(s.Name)
	defect := slotDefect(view.Report.Server, slot)
	declared := slices.ContainsFunc(rec.Spec.Slots, func(d spec.Slot) bool { return d.Name == s.Name })
	s.Declared = s.Declared || declared
	removedFromSpec := s.Declared && !declared
	// A slot that exists after its drop was applied is a new one, which a client has created.
	dropApplied := view.HasApplied(assigned) && slices.Contains(assigned.DropSlots, s.Name)
	wasDropped := !found || dropApplied
	lossNeedsNoReport := s.State == SlotResetting || removedFromSpec
	switch {
	case !found && lossNeedsNoReport:
		return s, false
	case s.State == SlotResetting && defect == "":
		// A client has created it again.
		s.State = SlotProtected
		s.Reason = ""
	case s.State == SlotDiscarded && wasDropped:
		s.State = SlotLost
	}
	switch {
	case s.State != SlotProtected:
		return s, true
	// Only an earlier primary was observed to have the slot.
	case !found && s.Term != rec.Term:
		return s.Lose(SlotLost, "node %s became the primary without it", rec.Primary), true
	case !found:
		return s.Lose(SlotLost, "it was dropped on node %s", rec.Primary), declared // a client may drop its own slot
	case defect != "":
		return s.Lose(SlotLost, "%s", defect), true
	case s.Fork.exceededBy(obs):
		return s.Lose(SlotDiscarded, "a previous primary has written beyond %s, so its consumer may have skipped commits",
			s.Fork.ResumeLSN), true
	}
	s.SlotDefinition = slot.Definition()
	s.Term = rec.Term
	isMeantToLast := s.Declared || s.Failover
	// The clock of a new leader may be behind that of the previous one.
	hasLasted := obs.Now.Sub(time.Unix(s.NewSince, 0)).Abs() >= lastingSlotAge
	if isMeantToLast || hasLasted {
		s.NewSince = 0
	}
	return s, true
}

// exceededBy reports whether a node has saved diverged WAL of the old primary that reaches ResumeLSN.
func (f SlotFork) exceededBy(obs Observed) bool {
	for _, view := range obs.Nodes {
		for _, kept := range view.Report.Kept {
			wal := kept.WAL
			if wal == nil || f.ResumeLSN == 0 {
				continue
			}
			divergedAtFork := wal.Timeline == f.Timeline && wal.From <= f.LSN
			if divergedAtFork && wal.To >= f.ResumeLSN {
				return true
			}
		}
	}
	return false
}

// changeSlots applies a change, which may be nil.
func (r *Record) changeSlots(at time.Time, c *SlotChange) error {
	if c == nil {
		return nil
	}
	if !slices.Equal(c.Before, r.Slots) {
		return fmt.Errorf("%w: the logical slots have changed", ErrStale)
	}
	r.setSlots(at, c.After)
	return r.assignAll(c.Assignments)
}

// setSlots replaces Slots, and adds the events for their changes.
func (r *Record) setSlots(at time.Time, next LogicalSlots) {
	for _, s := range next {
		before, _ := r.Slots.Named(s.Name)
		forked := s.Fork != before.Fork && s.Fork != (SlotFork{})
		if forked && s.Problem() == "" { // a lost slot is a condition
			r.addEvent(at, Event{
				Kind: EventSlot, Severity: Warning, Message: DescribeFork([]string{s.Name}, s.Fork.LSN),
				Reason: fmt.Sprintf("commits resume at %s, so that the consumer skips none; if it has stored a higher "+
					"position from before the failover, have it copy the data again", s.Fork.ResumeLSN),
			})
		}
	}
	r.Slots = next
}

// DescribeFork describes slots whose consumers may be ahead of a new primary, whose own WAL begins at fork.
func DescribeFork(names []string, fork pg.LSN) string {
	return fmt.Sprintf("%s may have sent unacknowledged commits after %s, which the new primary lacks", DescribeSlots(names), fork)
}

// discardSlots discards all protected slots, because the cluster returns to older data.
func (r *Record) discardSlots(at time.Time, reason string) {
	next := slices.Clone(r.Slots)
	for i, s := range next {
		if s.State == SlotProtected {
			next[i] = s.Lose(SlotDiscarded, "%s", reason)
		}
	}
	r.setSlots(at, next)
}

// ResetSlot is an operator's request to reset a lost logical slot; see SlotResetting.
type ResetSlot struct {
	Name string `json:"name"`
}

// ResetSlotBlocker returns why a slot cannot be reset, or an empty string.
func (r *Record) ResetSlotBlocker(name string) string {
	switch s, known := r.Slots.Named(name); {
	case !known:
		return fmt.Sprintf("there is no logical slot %s: ramctrl nodes replication status lists the slots", name)
	case s.State == SlotProtected:
		return fmt.Sprintf("logical slot %s is not lost, so its consumer can continue", name)
	case s.State == SlotDiscarded:
		return fmt.Sprintf("the primary has yet to drop logical slot %s: try again when it accepts writes", name)
	}
	return ""
}

func (r *Record) resetSlot(at time.Time, by string, cmd ResetSlot) error {
	if reason := r.ResetSlotBlocker(cmd.Name); reason != "" {
		return fmt.Errorf("%w: %s", ErrStale, reason)
	}
	r.Slots = slices.Clone(r.Slots)
	i := slices.IndexFunc(r.Slots, func(s LogicalSlot) bool { return s.Name == cmd.Name })
	r.Slots[i].State = SlotResetting
	r.addEvent(at, Event{
		Kind: EventSlot, Severity: Info, Message: fmt.Sprintf("logical slot %s is reset", cmd.Name), Reason: "requested by " + by,
	})
	return nil
}
