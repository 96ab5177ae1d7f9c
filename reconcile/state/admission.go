package state

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// Admission is whether a server admits applications. See "Opening a primary" in reconcile/planner/DESIGN.md.
type Admission string

const (
	// AdmissionOpen means that the assigned pg_hba.conf applies.
	AdmissionOpen Admission = ""
	// AdmissionClosed means that only ram's own roles can log in. A new primary is closed for as long as a logical
	// consumer could miss its commits.
	AdmissionClosed Admission = "closed"
)

// AdmissionSetting is the parameter with the Admission for which pg_hba.conf was written. PostgreSQL ignores it, but loads
// both at the same time. It is absent from the files of an open server.
const AdmissionSetting = "ram.admission"

// OpenToApplications reports whether the server runs as a primary and admits applications.
func (r Report) OpenToApplications() bool {
	return acceptsWrites(r.Server) && r.Admission == AdmissionOpen
}

// maxOpenAttempts is the number of consecutive failures after which a closed primary is opened without its logical slots.
// Each attempt ends when it makes no progress.
const maxOpenAttempts = 3

// FailsToOpen reports whether a closed primary has failed so often that its logical slots are given up.
func (r Report) FailsToOpen() bool {
	isClosedPrimary := acceptsWrites(r.Server) && r.Admission == AdmissionClosed
	return isClosedPrimary && r.Problem != nil && r.Problem.Attempts >= maxOpenAttempts
}

// MustPrepareSlots reports whether a primary has yet to prepare for the consumers of its logical slots, if its WAL ends
// at the given position: it has not reached Grant.ResumeLSN, or lacks the slots of a major upgrade.
func (a Assignment) MustPrepareSlots(server pg.Server, end pg.LSN) bool {
	if a.Role() != RolePrimary {
		return false
	}
	return end < a.Grant.ResumeLSN || len(a.Upgrade().MissingSlots(server)) > 0
}

// openWithoutSlots returns the change that discards the slots for which the primary fails to open, and lets it open. It
// returns nil if there is no such failure. The term, the start permit and the sync set stay as they are (S1 to S4).
func openWithoutSlots(rec *Record, obs Observed) *SlotChange {
	view := obs.Nodes[rec.Primary]
	a := rec.Assignments[rec.Primary]
	server := view.Report.Server
	if !view.Report.FailsToOpen() || view.Freshness(a) != Current || !a.MustPrepareSlots(server, server.LSN) {
		return nil
	}
	// A slot is unprepared if its consumer may be ahead of the primary's WAL (Fork.ResumeLSN), or if pg_upgrade has
	// discarded it and it was not created again.
	missing := a.Upgrade().MissingSlots(server)
	slots := slices.Clone(rec.Slots)
	drop := slices.Clone(a.DropSlots)
	for i, s := range slots {
		unprepared := server.LSN < s.Fork.ResumeLSN || slices.Contains(missing, s.SlotDefinition)
		if s.State == SlotProtected && unprepared {
			slots[i] = s.Lose(SlotDiscarded, "writes had to resume although node %s could not prepare it (%s)",
				rec.Primary, view.Report.Problem.Text)
			drop = append(drop, s.Name)
		}
	}
	slices.Sort(drop)

	// The next version of the assignment has nothing left to prepare, so its agent opens the server.
	a.Serial++
	a.DropSlots = slices.Compact(drop)
	a.Grant.ResumeLSN = 0
	a.Task.Upgrade = edited(a.Task.Upgrade, func(task *UpgradeTask) { task.Slots = nil })
	return &SlotChange{Before: rec.Slots, After: slots, Assignments: []Assignment{a}}
}
