package state

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// NewRamdVersions returns, by node, the reported versions that differ from Member.Ramd, or nil if there are none.
func NewRamdVersions(rec *Record, obs Observed) map[string]string {
	var versions map[string]string
	for name, member := range rec.Members {
		if reported := obs.Nodes[name].Report.Ramd; reported != "" && reported != member.Ramd {
			versions = withEntry(versions, name, reported)
		}
	}
	return versions
}

// recordRamdVersions stores the versions, with an event for each one that replaces another.
func (r *Record) recordRamdVersions(at time.Time, versions map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		member, known := r.Members[name]
		if !known || member.Ramd == versions[name] {
			continue
		}
		if member.Ramd != "" {
			r.addEvent(at, Event{
				Kind: EventMember, Severity: Info, Node: name,
				Message: fmt.Sprintf("node %s now runs ramd %s instead of %s", name, versions[name], member.Ramd),
			})
		}
		member.Ramd = versions[name]
		r.Members = withEntry(r.Members, name, member)
	}
}
