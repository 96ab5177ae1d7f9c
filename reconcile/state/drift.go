package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/spec"
)

// Drift is one manual change.
type Drift struct {
	// Path is the attribute of the spec, such as "postgres.parameters.work_mem", to which the drift policy is applied.
	// It is empty if the change concerns no attribute.
	Path string `json:"path,omitempty"`
	// Where is "ALTER SYSTEM", the kind of an object such as "slot", or the name of a file.
	Where string `json:"where"`
	Name  string `json:"name"`
	// Have is the value that was found, and Want the assigned one. Either is empty for a parameter that is not set, or
	// a line that is absent. If Where is "SQL", Have lists the values that differ, or is "dropped" or "changed", and Want
	// holds the statements that revert the change.
	Have string `json:"have"`
	Want string `json:"want"`
	// Found is set if Where is "SQL" and a block can describe the object as it was found. It is the JSON of that block,
	// without its password and nested blocks. For grants it is the JSON of all grant blocks of the role, and for a
	// dropped object it is "null".
	Found string `json:"found,omitempty"`
}

// DescribeDrift lists the name and location of each manual change.
func DescribeDrift(drift []Drift) string {
	names := make([]string, len(drift))
	for i, x := range drift {
		names[i] = fmt.Sprintf("%s (%s)", x.Name, x.Where)
	}
	return strings.Join(names, ", ")
}

// InSQL is Drift.Where for a declared SQL object, such as a role or a grant.
const InSQL = "SQL"

// SlotDropped is Drift.Have for a replication slot that no longer exists.
const SlotDropped = "dropped"

// SlotDrift returns the Drift of a replication slot that is SlotDropped or "lost".
func SlotDrift(name, have string) Drift {
	return Drift{Path: spec.SlotsPath + name, Where: "slot", Name: name, Have: have, Want: "present"}
}

// ReportedDrift returns the manual changes on the reporting node that the spec's policy keeps and reports.
func (r *Record) ReportedDrift(report Report) []Drift {
	if r.Spec == nil {
		return nil
	}
	kept := slices.Clone(report.KeptDrift)
	if report.Node == r.Primary {
		// Slots that were dropped manually and stay dropped are listed in the assignment, not in the report.
		for _, name := range r.Assignments[r.Primary].AbsentSlots {
			kept = append(kept, SlotDrift(name, SlotDropped))
		}
	}
	return slices.DeleteFunc(kept, func(d Drift) bool {
		return r.Spec.Drift.Action(d.Path, r.Spec.Postgres.Version) != spec.DriftReport
	})
}

// RevertedDrift is a manual change that a node was assigned to revert.
type RevertedDrift struct {
	Node  string    `json:"node"`
	At    time.Time `json:"at"`
	Drift Drift     `json:"drift"`
}

// maxReverted limits Record.Reverted.
const maxReverted = 100

// addReverted appends to Record.Reverted. A change that recurs replaces its earlier entry, so that it cannot displace
// the others.
func (r *Record) addReverted(at time.Time, node string, drift []Drift) {
	for _, d := range drift {
		others := slices.DeleteFunc(slices.Clone(r.Reverted), func(e RevertedDrift) bool { return e.Node == node && e.Drift == d })
		r.Reverted = appendBounded(others, maxReverted, RevertedDrift{Node: node, At: at, Drift: d})
	}
}

// RedactDrift returns a manual change without sensitive values. A value that was set manually for a sensitive
// parameter is probably a secret too, and so is an edited form of a sensitive line.
func (s *SensitiveValues) RedactDrift(d Drift) Drift {
	d.Have = s.redactor.Redact(d.Have)
	d.Want = s.redactor.Redact(d.Want)
	d.Found = s.redactor.Redact(d.Found)
	// marked is set if a spec has marked the value as sensitive, and unset if the value only looks like a secret. The
	// name of a line is that of its attribute, such as "hba".
	for value, marked := range s.values {
		sameParameter := strings.EqualFold(value.name, d.Name)
		sameFile := marked && d.Path == "postgres."+value.name
		if sameParameter || sameFile {
			d.Have = spec.Masked(d.Have)
			d.Want = spec.Masked(d.Want)
		}
	}
	return d
}

func (s *SensitiveValues) redactReverted(r RevertedDrift) RevertedDrift {
	r.Drift = s.RedactDrift(r.Drift)
	return r
}
