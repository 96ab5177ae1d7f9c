package state

import (
	"iter"
	"reflect"
	"slices"

	"github.com/ramhq/ram/spec"
)

// ObjectsDelta gives the roles and databases of a revision in terms of those of the next one. A spec can have thousands,
// of which a revision changes few.
type ObjectsDelta struct {
	// Roles and Databases are the blocks that the next revision lacks, or has in another form.
	Roles     []spec.Role     `json:"roles,omitempty"`
	Databases []spec.Database `json:"databases,omitempty"`
	// RoleRuns and DatabaseRuns list all blocks, as pairs of a position and a count. The positions refer to the blocks of
	// the next revision, followed by those above.
	RoleRuns     []int `json:"role_runs,omitempty"`
	DatabaseRuns []int `json:"database_runs,omitempty"`
}

// RevisionsBackward yields the revisions of History with their complete specs, from the newest.
func (r *Record) RevisionsBackward() iter.Seq[Revision] {
	return func(yield func(Revision) bool) {
		var next *spec.Cluster
		for _, revision := range slices.Backward(r.History) {
			if d := revision.Objects; d != nil {
				c := *revision.Spec
				c.Roles = applyRuns(next.Roles, d.Roles, d.RoleRuns)
				c.Databases = applyRuns(next.Databases, d.Databases, d.DatabaseRuns)
				revision.Spec = &c
				revision.Objects = nil
			}
			next = revision.Spec
			if !yield(revision) {
				return
			}
		}
	}
}

// FindRevision returns a revision of History with its complete spec, and reports whether it is retained.
func (r *Record) FindRevision(number uint64) (Revision, bool) {
	for revision := range r.RevisionsBackward() {
		if revision.Number == number {
			return revision, true
		}
	}
	return Revision{}, false
}

// appendRevision returns a history with a new current revision. It does not modify the old history.
func appendRevision(history []Revision, current Revision) []Revision {
	// Only the current revision keeps its roles and databases. Those of the previous one become an ObjectsDelta.
	history = pruneSources(appendBounded(history, maxHistory, current))
	if len(history) == 1 {
		return history
	}
	previous := &history[len(history)-2]
	if len(previous.Spec.Roles)+len(previous.Spec.Databases) == 0 {
		return history
	}
	c := *previous.Spec
	d := &ObjectsDelta{}
	d.Roles, d.RoleRuns = findRuns(c.Roles, current.Spec.Roles, func(r spec.Role) string { return r.Name })
	d.Databases, d.DatabaseRuns = findRuns(c.Databases, current.Spec.Databases, func(db spec.Database) string { return db.Name })
	c.Roles = nil
	c.Databases = nil
	previous.Spec = &c
	previous.Objects = d
	return history
}

// findRuns returns the arguments with which applyRuns turns next into blocks.
func findRuns[T any](blocks, next []T, name func(T) string) (own []T, runs []int) {
	positions := make(map[string]int, len(next))
	for i, block := range next {
		positions[name(block)] = i
	}
	for _, block := range blocks {
		at, found := positions[name(block)]
		if !found || !reflect.DeepEqual(block, next[at]) {
			at = len(next) + len(own)
			own = append(own, block)
		}
		n := len(runs)
		continuesLastRun := n > 0 && runs[n-2]+runs[n-1] == at
		if continuesLastRun {
			runs[n-1]++
		} else {
			runs = append(runs, at, 1)
		}
	}
	return own, runs
}

// applyRuns returns the blocks that runs select from next followed by own; see ObjectsDelta.
func applyRuns[T any](next, own []T, runs []int) (blocks []T) {
	if len(own) > 0 {
		next = slices.Concat(next, own)
	}
	for run := range slices.Chunk(runs, 2) {
		part := next[run[0] : run[0]+run[1]]
		if len(runs) == 2 {
			return slices.Clip(part) // a single run needs no copy
		}
		blocks = append(blocks, part...)
	}
	return blocks
}
