package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// DeferredRepairFormat is the first format that has the verdict pg.Deferred.
const DeferredRepairFormat = 9

// indexesRepairedFormat is the first format that has Record.IndexesRepaired.
const indexesRepairedFormat = 9

// Repair is an object that a major upgrade may have left wrong. It stays in Record.Repairs until a primary reports it
// as done, an operator acknowledges it, or the upgrade is rolled back.
type Repair struct {
	// Attempt is the Upgrade.Attempt that has caused it.
	Attempt uint64     `json:"attempt"`
	Object  pg.Suspect `json:"object"`
}

// ID identifies the repair in reports and commands. A constraint can have the name of a column, so it includes the kind.
func (r Repair) ID() string {
	return fmt.Sprintf("%d %s %s", r.Attempt, r.Object.Kind, r.Object.Path())
}

// IsAutomatic reports whether the primary makes the repair itself. It rebuilds the indexes that are wrong or cannot be
// checked, unless that would block their tables. It leaves an index to the operator if its check has failed or timed
// out, because a rebuild would probably fail or take long too. So it does with changes of rows, which would fire
// triggers and reach logical consumers. It rebuilds a pg.Deferred index only if that does not pass amcheck.
func (r Repair) IsAutomatic() bool {
	needsRebuild := slices.Contains([]pg.Verdict{pg.Differs, pg.Uncheckable, pg.Deferred}, r.Object.Verdict)
	return r.isIndex() && needsRebuild && !r.Object.Exclusion
}

func (r Repair) isIndex() bool { return r.Object.Kind == pg.SuspectIndex }

// RepairReport is a primary's latest result for a Repair.
type RepairReport struct {
	ID string `json:"id"`
	// Obstacle is why the object is not known to be in order. It is empty if the repair is done.
	Obstacle string `json:"obstacle,omitempty"`
}

// DoneRepairs returns the IDs of the elements of Record.Repairs that the primary reports as done.
func DoneRepairs(rec *Record, obs Observed) (ids []string) {
	reports := obs.Nodes[rec.Primary].Report.Repairs
	for _, repair := range rec.Repairs {
		if slices.Contains(reports, RepairReport{ID: repair.ID()}) {
			ids = append(ids, repair.ID())
		}
	}
	return ids
}

// IsRebuildingIndexes reports whether the primary has yet to attempt an automatic repair, or has just completed one.
func IsRebuildingIndexes(rec *Record, obs Observed) bool {
	reports := obs.Nodes[rec.Primary].Report.Repairs
	return slices.ContainsFunc(rec.Repairs, func(repair Repair) bool {
		hasFailed := slices.ContainsFunc(reports, func(r RepairReport) bool { return r.ID == repair.ID() && r.Obstacle != "" })
		return repair.IsAutomatic() && !hasFailed
	})
}

// switchRepairs updates Record.Repairs when the cluster has switched to one of the two systems of an upgrade.
func (r *Record) switchRepairs(u Upgrade) {
	r.removeRepairs(func(repair Repair) bool { return repair.Attempt == u.Attempt })
	if r.SystemID != u.To.ID {
		return
	}
	for _, object := range u.Suspects {
		r.Repairs = append(r.Repairs, Repair{Attempt: u.Attempt, Object: object})
	}
}

// endRepairs removes the repairs with the given IDs, and logs that with a verb such as "repaired". reason may be empty.
func (r *Record) endRepairs(at time.Time, ids []string, verb, reason string) {
	const maxNamed = 5
	removed := r.removeRepairs(func(repair Repair) bool { return slices.Contains(ids, repair.ID()) })
	if len(removed) == 0 {
		return
	}
	endsLast := func(kind func(Repair) bool) bool {
		return slices.ContainsFunc(removed, kind) && !slices.ContainsFunc(r.Repairs, kind)
	}
	// An index that an operator has to repair may remain for long.
	endsRebuilds := endsLast(Repair.IsAutomatic) || endsLast(Repair.isIndex)
	if endsRebuilds && r.Format >= indexesRepairedFormat {
		r.IndexesRepaired = at
	}
	var paths []string
	for _, repair := range removed[:min(len(removed), maxNamed)] {
		paths = append(paths, repair.Object.Path())
	}
	list := strings.Join(paths, ", ")
	if more := len(removed) - maxNamed; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	r.addEvent(at, Event{
		Kind: EventOperation, Severity: Info, Reason: reason, Message: verb + " after the major upgrade: " + list,
	})
}

// removeRepairs replaces Record.Repairs with a new slice that lacks some of them, and returns those.
func (r *Record) removeRepairs(remove func(Repair) bool) (removed []Repair) {
	var kept []Repair
	for _, repair := range r.Repairs {
		if remove(repair) {
			removed = append(removed, repair)
		} else {
			kept = append(kept, repair)
		}
	}
	r.Repairs = kept
	return removed
}
