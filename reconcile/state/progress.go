package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// beginRun begins a run. It supersedes the run in progress, whose remaining steps are part of the new
// one.
func (r *Record) beginRun(at time.Time, by string, trigger Trigger, steps []RunStep) {
	if r.Run != nil {
		old := *r.Run
		old.State = RunSuperseded
		old.Finished = at
		old.Window = nil
		r.Runs = appendBounded(r.Runs, maxRuns, old)
	}
	r.LastRun++
	r.Run = &Run{
		ID: r.LastRun, Trigger: trigger, By: by, Revision: r.Revision,
		State: RunRunning, Started: at, Steps: r.asPending(steps),
	}
	r.addEvent(at, Event{
		Kind: EventRun, Severity: Info,
		Message: fmt.Sprintf("run %d started", r.LastRun),
		Reason:  trigger.describe(by),
	})
}

// readdressMember changes the address of a member's ramd. It does nothing for an unknown member or the same address.
func (r *Record) readdressMember(at time.Time, move ReaddressMember) {
	m, known := r.Members[move.Node]
	if !known || m.Address() == move.To {
		return
	}
	m.Host = move.To.Host
	m.APIPort = move.To.APIPort
	m.RaftPort = move.To.RaftPort
	r.Members = withEntry(r.Members, m.Name, m)
	r.addEvent(at, Event{
		Kind: EventMember, Severity: Info, Node: m.Name,
		Message: fmt.Sprintf("the ramd of node %s has moved to %s", m.Name, m.Host),
	})
}

func (r *Record) asPending(steps []RunStep) []RunStep {
	steps = slices.Clone(steps)
	for i := range steps {
		steps[i].State, steps[i].Term = StepPending, r.Term
	}
	return steps
}

// recordProgress implements Progress: it stores the state of the run's steps, and everything else that the leader has
// derived from the reports in one round. A run is one execution of a plan, and is kept for display.
func (r *Record) recordProgress(at time.Time, p Progress) error {
	if p.BeginRun != "" && r.Run == nil {
		r.beginRun(at, "ramd", p.BeginRun, nil)
		p.Run = r.Run.ID
	}
	if p.Run != 0 {
		if r.Run == nil || r.Run.ID != p.Run {
			return fmt.Errorf("%w: run %d is not in progress", ErrStale, p.Run)
		}
		r.updateRun(at, p)
	}
	if err := r.changeSlots(at, p.Slots); err != nil {
		return err
	}
	for _, change := range p.Operations {
		if err := r.applyChange(at, "ramd", change); err != nil {
			return err
		}
	}
	r.recordObjects(at, p.Objects)
	r.recordRamdVersions(at, p.RamdVersions)
	r.forgetEndedArchives(p.DrainedArchives)
	r.endRepairs(at, p.DoneRepairs, "repaired or verified", "")
	if p.Unfit != nil {
		r.Unfit = *p.Unfit
	}
	if p.PasswordFiles != nil {
		r.PasswordFiles = *p.PasswordFiles
	}
	for _, e := range p.Events {
		r.addEvent(at, e)
	}
	for _, a := range p.Alerts {
		r.updateAlert(at, a)
	}
	if len(p.AwaitApply) > 0 {
		r.AwaitingApply = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.AwaitingApply, p.AwaitApply))))
	}
	// Rollout overrides the spec's maintenance windows only until the current revision is fully applied.
	if p.RolledOut == r.Revision {
		r.Rollout = nil
	}
	if p.Finish && p.Run != 0 {
		r.finishRun(at)
	}
	return nil
}

// updateRun applies the step changes of p to a copy of r.Run, which must not be nil. An added step that the run already
// has keeps its state, and only gets the new description. A dropped step gets a warning if it was still needed.
func (r *Record) updateRun(at time.Time, p Progress) {
	run := *r.Run
	run.Steps = slices.Clone(run.Steps)
	for _, s := range r.asPending(p.AddSteps) {
		if i := run.Step(s.ID); i >= 0 {
			known := &run.Steps[i]
			known.Summary = s.Summary
			known.Reason = s.Reason
			known.From = s.From
			known.Term = s.Term
			continue
		}
		s.Added = len(r.Run.Steps) > 0 // a run that began without steps gets its first plan here
		run.Steps = append(run.Steps, s)
	}
	r.Run = &run
	for _, id := range p.Started {
		r.setStepState(at, id, StepRunning)
	}
	for _, id := range p.Done {
		r.setStepState(at, id, StepDone)
	}
	for _, id := range p.Dropped {
		r.setStepState(at, id, StepDropped)
		if i := run.Step(id); i >= 0 && p.Incomplete[id] != "" {
			s := &run.Steps[i]
			s.Incomplete = p.Incomplete[id]
			r.addEvent(at, Event{
				Kind: EventStep, Severity: Warning, Node: s.Node, Message: "not completed: " + s.Summary, Reason: s.Incomplete,
			})
		}
	}
	r.setWindowWait(at, p)
}

// setStepState changes a step of r.Run, which updateRun has copied.
func (r *Record) setStepState(at time.Time, id string, to StepState) {
	i := r.Run.Step(id)
	if i < 0 {
		return
	}
	s := &r.Run.Steps[i]
	if s.State == to {
		return
	}
	s.State, s.Incomplete = to, ""
	switch to {
	case StepRunning:
		s.Started, s.Finished = at, time.Time{}
		r.addEvent(at, Event{Kind: EventStep, Severity: Info, Node: s.Node, Message: s.Summary, Reason: s.Reason})
	case StepDone:
		if s.Started.IsZero() {
			s.Started = at
		}
		s.Finished = at
		elapsed := at.Sub(s.Started).Round(10 * time.Millisecond)
		r.addEvent(at, Event{
			Kind: EventStep, Severity: Info, Node: s.Node, Message: fmt.Sprintf("done: %s", s.Summary),
			Reason: fmt.Sprintf("took %s", spec.Duration(elapsed)),
		})
	}
}

func (r *Record) finishRun(at time.Time) {
	run := *r.Run
	run.State, run.Finished = RunDone, at
	r.addEvent(at, Event{
		Kind: EventRun, Severity: Info, Message: fmt.Sprintf("run %d done", run.ID),
		Reason: fmt.Sprintf("took %s", spec.Duration(at.Sub(run.Started).Round(10*time.Millisecond))),
	})
	r.Run = nil
	r.Runs = appendBounded(r.Runs, maxRuns, run)
}
