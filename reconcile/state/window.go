package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// Disruption classifies a step by its effect on clients.
type Disruption string

const (
	// DisruptsNothing is the class of steps that clients do not notice, such as a reload.
	DisruptsNothing Disruption = ""
	// DisruptsStandby steps disconnect the clients of a standby. Writes continue.
	DisruptsStandby Disruption = "standby"
	// DisruptsWrites steps interrupt or block writes.
	DisruptsWrites Disruption = "writes"
)

// Rollout holds the maintenance windows that apply instead of the spec's own until the current revision has been
// applied to all nodes.
type Rollout struct {
	// Windows is empty if no step waits.
	Windows []spec.MaintenanceWindow `json:"windows,omitempty"`
}

// RolloutOf returns the value of Record.Rollout once next is accepted, or nil if the windows of next apply. A revision
// must not be able to relax its own windows, so the windows of the previous revision apply if it has any. Nothing waits
// if immediate is set, or while the cluster is being bootstrapped.
func (r *Record) RolloutOf(next *spec.Cluster, immediate bool) *Rollout {
	var windows []spec.MaintenanceWindow
	switch {
	case immediate, r.Spec == nil, r.SystemID == 0:
		// No windows apply.
	case r.Spec == next || r.Spec.Digest() == next.Digest():
		// The spec is unchanged, and so are the windows that apply.
		return r.Rollout
	case r.Rollout != nil && len(r.Rollout.Windows) > 0:
		windows = r.Rollout.Windows // steps of an earlier revision may still wait for them
	case len(r.Spec.MaintenanceWindows) == 0:
		return nil
	default:
		windows = r.Spec.MaintenanceWindows
	}
	if slices.Equal(windows, next.MaintenanceWindows) {
		return nil
	}
	return &Rollout{Windows: windows}
}

// Windows returns the maintenance windows that apply once next is accepted; see RolloutOf. Next may be r.Spec.
func (r *Record) Windows(next *spec.Cluster, immediate bool) []spec.MaintenanceWindow {
	if rollout := r.RolloutOf(next, immediate); rollout != nil {
		return rollout.Windows
	}
	return next.MaintenanceWindows
}

// UrgentRestart reports whether a node has a requested restart that does not wait for a maintenance window.
func (r *Record) UrgentRestart(node string) bool {
	request := r.Requests[node]
	requestedByElective := func(o *Operation) bool { return o.ID == request.RestartFor && o.Elective() }
	return request.Restart && r.findActive(requestedByElective) == nil
}

// WindowWait describes the wait for a maintenance window. It is comparable.
type WindowWait struct {
	// Window is the name of the next window that is long enough. It is empty if there is none.
	Window string `json:"window,omitempty"`
	// Until is when that window opens, in UTC. It is zero if Window is empty or the current time is unknown.
	Until time.Time `json:"until,omitzero"`
	// Expected is the expected duration of the waiting work.
	Expected spec.Duration `json:"expected"`
}

// AwaitWindow returns the wait for disruptive work of the expected duration, or nil if it may begin now. With a zero
// now, which stands for an unknown time, every window counts as closed.
func AwaitWindow(windows []spec.MaintenanceWindow, now time.Time, expected time.Duration) *WindowWait {
	switch {
	case len(windows) == 0:
		return nil
	case now.IsZero():
		return &WindowWait{Window: windows[0].Name, Expected: spec.Duration(expected)}
	}
	name, begin := spec.NextWindow(windows, now, expected)
	if begin.Equal(now) {
		return nil
	}
	return &WindowWait{Window: name, Until: begin.UTC(), Expected: spec.Duration(expected)}
}

// String completes the sentence "The step waits for ...".
func (w WindowWait) String() string {
	switch {
	case w.Window == "":
		return fmt.Sprintf("a maintenance window longer than %s", w.Expected)
	case w.Until.IsZero():
		return "a maintenance window"
	}
	return fmt.Sprintf("maintenance window %s, which opens at %s", w.Window, w.Until.UTC().Format(time.RFC3339))
}

// Expected durations of a restart.
const (
	minRestart = time.Minute
	// maxRestart excludes restarts that an outage has prolonged. An estimate based on such a restart would not fit in
	// any later window.
	maxRestart = 30 * time.Minute
	// restartMargin is the factor by which a restart may take longer than the last one.
	restartMargin = 2
)

// ExpectedRestart returns how long the restart of one server is expected to take: twice the longest restart of the
// latest finished run that restarted a server, and at least a minute.
func (r *Record) ExpectedRestart() time.Duration {
	var longest time.Duration
	for _, run := range slices.Backward(r.Runs) {
		for _, s := range run.Steps {
			if took := s.Finished.Sub(s.Started); s.Kind == StepRestart && s.State == StepDone && took <= maxRestart {
				longest = max(longest, took)
			}
		}
		if longest > 0 {
			break
		}
	}
	return max(minRestart, (restartMargin * longest).Round(time.Second))
}

// setWindowWait updates Run.Window of r.Run, which updateRun has copied.
func (r *Record) setWindowWait(at time.Time, p Progress) {
	switch {
	case p.Resumed:
		r.Run.Window = nil
	case p.Window != nil:
		r.Run.Window = p.Window
		r.addEvent(at, Event{Kind: EventRun, Severity: Info, Message: fmt.Sprintf("run %d waits for %s", r.Run.ID, p.Window)})
	}
}
