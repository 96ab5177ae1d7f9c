package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// ObjectReport is the primary's comparison of its roles, databases and their contents with a spec. In a HostCheck it
// has the exact statements. In a Report they are shortened, so that the size of a report does not depend on the number
// of tables.
type ObjectReport struct {
	// Revision is the revision that was compared, and Run the last run that had begun by then. Both are zero in a HostCheck.
	Revision uint64 `json:"revision,omitempty"`
	Run      uint64 `json:"run,omitempty"`
	// Changes are the first statements that remain to be executed, in order. Omitted counts the others.
	Changes []ObjectChange `json:"changes,omitempty"`
	Omitted int            `json:"omitted,omitempty"`
	// Unfinished has the pending objects for which work remains; see Record.PendingObjects.
	Unfinished []string         `json:"unfinished,omitempty"`
	Conflicts  []ObjectConflict `json:"conflicts,omitempty"`
	// Held has the renames and drops of databases that await another apply. Waiting has their paths, and those of the
	// other objects that still have their previous name. Neither is set in a HostCheck.
	Held    []ObjectConflict `json:"held,omitempty"`
	Waiting []string         `json:"waiting,omitempty"`
	// Problems are failures and blockers that may be temporary. The primary retries.
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Drift has the first manual changes that are yet to be reverted. It is not set in a HostCheck.
	Drift []Drift `json:"drift,omitempty"`
	// Reverted is the latest drift that this ramd has reverted.
	Reverted []RevertedDrift `json:"reverted,omitempty"`
	// RestorePoint is set while the primary postpones dropping objects until the cluster state has this restore point.
	// It is valid for any Revision, and its At is zero.
	RestorePoint *RestorePoint `json:"restore_point,omitempty"`
	// Undeclared has the paths of objects without a block. It is only set in a HostCheck.
	Undeclared []string `json:"undeclared,omitempty"`
}

// ObjectChange is one SQL statement. It never contains a password or a verifier.
type ObjectChange struct {
	// Path identifies the object, as in the drift policy: "role.app", "database.orders.schema.sales", "slot.cdc".
	Path string `json:"path"`
	// Database is where the statement runs; empty if it concerns the whole server.
	Database string `json:"database,omitempty"`
	SQL      string `json:"sql"`
	// Details describe what a destructive statement affects.
	Details []string `json:"details,omitempty"`
	// Drift is set if the statement reverts a manual change.
	Drift bool `json:"drift,omitempty"`
	// AfterRestart is set if the statement needs a setting that the server does not run with yet.
	AfterRestart bool `json:"after_restart,omitempty"`
}

// ObjectConflict is a declaration that no statement can satisfy, such as a different encoding for an existing database,
// or whose statement has failed with an error that retrying cannot fix.
type ObjectConflict struct {
	Path string `json:"path"`
	Text string `json:"text"`
}

// DriftQuery requests a comparison of the primary's objects with the current spec.
type DriftQuery struct {
	// Spec is the result of Record.RunningSpec, and Pending is Record.PendingObjects.
	Spec    *spec.Cluster `json:"spec"`
	Pending []string      `json:"pending,omitempty"`
}

// ObjectDrift is the response to a DriftQuery.
type ObjectDrift struct {
	// Pending is the drift that is yet to be reverted, and Kept the drift that the policy leaves in place.
	Pending []Drift `json:"pending,omitempty"`
	Kept    []Drift `json:"kept,omitempty"`
	// NotCompared has the path of each object that could not be compared, with the reason.
	NotCompared []string `json:"not_compared,omitempty"`
}

// Into returns a report in which d replaces the result of the primary's last periodic comparison.
func (d ObjectDrift) Into(r Report, revision uint64) Report {
	others := slices.DeleteFunc(slices.Clone(r.KeptDrift), func(x Drift) bool { return x.Where == InSQL })
	r.KeptDrift = append(others, d.Kept...)
	r.Objects = &ObjectReport{Revision: revision, Drift: d.Pending}
	return r
}

// DropRestorePoint returns the name of the restore point that precedes the drops of a revision.
func DropRestorePoint(revision uint64) string { return fmt.Sprintf("before-drop-%d", revision) }

// NextDropRestorePoint returns the name for a new restore point before the drops of the current revision. If a primary
// resumes those drops, the name gets a numeric suffix, so that the first restore point still precedes all of them.
func (r *Record) NextDropRestorePoint() string {
	name := DropRestorePoint(r.Revision)
	for n := 2; ; n++ {
		if _, taken := r.FindRestorePoint(name); !taken {
			return name
		}
		name = fmt.Sprintf("%s-%d", DropRestorePoint(r.Revision), n)
	}
}

// HasRestorePoint reports whether a restore point is recorded with the name and position of p.
func (r *Record) HasRestorePoint(p RestorePoint) bool {
	return slices.ContainsFunc(r.RestorePoints, func(q RestorePoint) bool { return q.Name == p.Name && q.LSN == p.LSN })
}

// ObjectProgress records the primary's progress in applying the declared objects.
type ObjectProgress struct {
	// Pending replaces Record.PendingObjects if the cluster state is still at Revision. Waiting replaces
	// Record.WaitingObjects if, in addition, no apply has begun since Run.
	Revision uint64          `json:"revision"`
	Pending  []string        `json:"pending,omitempty"`
	Waiting  []string        `json:"waiting,omitempty"`
	Run      uint64          `json:"run,omitempty"`
	Reverted []RevertedDrift `json:"reverted,omitempty"`
	// RestorePoint, if not nil, is added to Record.RestorePoints.
	RestorePoint *RestorePoint `json:"restore_point,omitempty"`
}

// NewObjectProgress returns the update that follows from the primary's report, or nil if there is none. The report may
// be nil.
func (r *Record) NewObjectProgress(report *ObjectReport) *ObjectProgress {
	// A new restore point is recorded by itself, whatever the revision, because the primary's drops wait for it.
	if report != nil && report.RestorePoint != nil && !r.HasRestorePoint(*report.RestorePoint) {
		return &ObjectProgress{RestorePoint: report.RestorePoint}
	}
	if report == nil || report.Revision != r.Revision {
		return nil
	}
	progress := ObjectProgress{Revision: r.Revision, Waiting: report.Waiting, Run: report.Run}
	isFinished := func(path string) bool { return !slices.Contains(report.Unfinished, path) }
	progress.Pending = slices.DeleteFunc(slices.Clone(r.PendingObjects), isFinished)

	wasRecorded := func(reported RevertedDrift) bool {
		// A full list has dropped its oldest entries, which the report may still have.
		evicted := len(r.Reverted) == maxReverted && reported.At.Before(r.Reverted[0].At)
		return evicted || slices.ContainsFunc(r.Reverted, func(e RevertedDrift) bool {
			return e.Node == reported.Node && e.Drift == reported.Drift && e.At.Equal(reported.At)
		})
	}
	progress.Reverted = slices.DeleteFunc(slices.Clone(report.Reverted), wasRecorded)

	pendingChanges := len(progress.Pending) != len(r.PendingObjects)
	// An apply of the unchanged spec empties WaitingObjects, which a report from before that apply must not undo.
	waitingChanges := progress.Run >= r.LastApply && !slices.Equal(progress.Waiting, r.WaitingObjects)
	if !pendingChanges && !waitingChanges && len(progress.Reverted) == 0 {
		return nil
	}
	return &progress
}

// resetsFormat is the first format in which Record.PendingObjects always has the paths of spec.PendingResets.
const resetsFormat = 8

// PendingWithResets returns PendingObjects. In a cluster with an older format, it adds the resets of the current revision,
// which a leader with ram 0.2 does not record.
func (r *Record) PendingWithResets() []string {
	if r.Format >= resetsFormat || len(r.PendingObjects) == 0 {
		return r.PendingObjects
	}
	previous, _ := r.FindRevision(r.Revision - 1)
	return slices.Concat(r.PendingObjects, spec.PendingResets(previous.Spec, r.Spec, nil))
}

// stillWaiting returns the paths of WaitingObjects whose blocks are the same in the next spec.
func (r *Record) stillWaiting(next *spec.Cluster) (paths []string) {
	if len(r.WaitingObjects) == 0 {
		return nil
	}
	changed := spec.PendingObjects(r.Spec, next, nil)
	for _, o := range next.Objects() {
		if slices.Contains(r.WaitingObjects, o.Path) && !slices.Contains(changed, o.Path) {
			paths = append(paths, o.Path)
		}
	}
	return paths
}

// recordObjects applies an ObjectProgress, which may be nil. Its lists of paths are ignored if they are outdated,
// whereas a restore point and the reverted changes are facts that are always recorded.
func (r *Record) recordObjects(at time.Time, p *ObjectProgress) {
	if p == nil {
		return
	}
	if p.Revision == r.Revision {
		r.PendingObjects = append([]string(nil), p.Pending...)
		if p.Run >= r.LastApply {
			r.WaitingObjects = append([]string(nil), p.Waiting...)
		}
	}
	if p.RestorePoint != nil && !r.HasRestorePoint(*p.RestorePoint) {
		point := *p.RestorePoint
		point.At = at
		r.RestorePoints = appendBounded(r.RestorePoints, maxRestorePoints, point)
		r.addEvent(at, Event{
			Kind: EventStep, Severity: Info,
			Message: fmt.Sprintf("wrote restore point %s at %s", point.Name, point.LSN), Reason: "objects are about to be dropped",
		})
	}
	for _, e := range p.Reverted {
		r.addReverted(e.At, e.Node, []Drift{e.Drift})
		r.addEvent(at, Event{
			Kind: EventDrift, Severity: Warning, Node: e.Node,
			Message: "reverted a manual change of " + e.Drift.Path,
			Reason:  fmt.Sprintf("found: %s; executed %s", e.Drift.Have, e.Drift.Want),
		})
	}
}
