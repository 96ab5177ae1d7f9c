package render

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// Operations formats one line per operation.
func Operations(operations []state.Operation, style Style) string {
	type op = state.Operation
	t := table[op]{style: style, columns: []column[op]{
		{title: "ID", right: true, cell: func(o op) cell { return plain(strconv.FormatUint(o.ID, 10)) }},
		{title: "KIND", cell: func(o op) cell { return plain(string(o.Kind)) }},
		{title: "STATE", cell: operationState},
		{title: "STARTED", cell: func(o op) cell { return plain(style.stamp(o.Started)) }},
		{title: "TOOK", right: true, cell: operationDuration},
		{title: "BY", cell: func(o op) cell { return plain(dash(oneLine(o.By))) }},
		{title: "SUMMARY", cell: func(o op) cell { return plain(oneLine(o.Summary)) }},
	}}
	return t.format(operations)
}

func operationDuration(o state.Operation) cell {
	if o.InProgress() {
		return plain("-")
	}
	return plain(Elapsed(o.Finished.Sub(o.Started)))
}

// operationState returns the outcome of a finished operation, or the phase of a running one.
func operationState(o state.Operation) cell {
	switch o.Outcome {
	case "":
		return cell{text: o.Phase.Name, ink: yellow}
	case state.OutcomeDone:
		return cell{text: string(o.Outcome), ink: green}
	case state.OutcomeFailed:
		return cell{text: string(o.Outcome), ink: red}
	}
	return plain(string(o.Outcome))
}

// Operation formats an operation with its phases, steps and problems.
func Operation(r api.OperationResponse, style Style) string {
	var out strings.Builder
	o, work := r.Operation, OperationWork(r)
	fmt.Fprintf(&out, "%s: %s\n", style.Bold(Capital(o.Title())), oneLine(o.Summary))
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(&out, "  %-8s  %s\n", name, oneLine(text))
		}
	}
	line("started", style.dated(o.Started)+" by "+o.By)
	line("state", operationState(o).text+took(r.Elapsed))
	if o.InProgress() {
		line("permits", permits(o.Phase))
		line("disrupts", string(o.Phase.Disruption))
	}
	if job := o.Job; job != nil {
		if job.Schedule != "" {
			line("schedule", fmt.Sprintf("%s, attempt %d", job.Schedule, job.Attempt))
		}
		if o.InProgress() {
			line("progress", JobPhase(r.JobProgress, MeanRate(r.JobProgress)))
		}
		line("note", job.Note)
	}
	line("result", o.Message)
	line("warning", o.Warning)
	out.WriteString("\n")
	for _, t := range work.Tasks {
		text := cmp.Or(t.Waiting, t.Text)
		if t.Note != "" {
			text += " (" + t.Note + ")"
		}
		line(string(t.State), text)
	}
	for _, p := range work.Problems {
		line("problem", p.Text)
	}
	return out.String()
}

func permits(p state.Phase) string {
	var names []string
	for i, permitted := range []bool{!p.Locks.Excludes(state.ToFailOver), !p.Locks.Excludes(state.ToPlan), p.Cancel} {
		if permitted {
			names = append(names, []string{"failover", "ordinary planning", "cancel"}[i])
		}
	}
	return cmp.Or(strings.Join(names, ", "), "nothing else")
}

// OperationWork converts an operation for display by a Progress. The tasks are the operation's steps and the phases
// that the operation has entered.
func OperationWork(r api.OperationResponse) Work {
	o, work := r.Operation, Run(r.Progress)
	work.Title, work.Counted = o.Title(), false
	// Order the tasks as in a log: by the time at which they were completed, and then the remaining steps.
	var completed, remaining []Task
	ended := map[string]time.Time{}
	for i, t := range work.Tasks {
		t.Note = "" // every step of an operation is added to some run
		if t.State == state.StepDone {
			completed, ended[t.ID] = append(completed, t), r.Progress.Run.Steps[i].Finished
		} else {
			remaining = append(remaining, t)
		}
	}
	for i, phase := range o.History {
		t := Task{ID: fmt.Sprint("phase ", i), State: state.StepDone, Text: "phase: " + phase.Summary}
		end := o.Started.Add(r.Elapsed)
		if i+1 < len(o.History) {
			end = o.History[i+1].At
		} else if o.InProgress() {
			t.State = state.StepRunning
		}
		if o.PhaseAborted(i) {
			t.State, t.Unfinished = state.StepDropped, true
		}
		t.Elapsed = end.Sub(phase.At)
		completed, ended[t.ID] = append(completed, t), end
	}
	slices.SortStableFunc(completed, func(a, b Task) int { return ended[a.ID].Compare(ended[b.ID]) })
	work.Tasks = append(completed, remaining...)
	return work
}

// statusOperations writes one line per operation in progress.
func statusOperations(out *strings.Builder, s status.Status) {
	for _, o := range s.Operations {
		scheduled := s.Scheduled != nil && s.Scheduled.ID == o.ID
		if !scheduled && o.Job == nil { // other sections show those
			fmt.Fprintf(out, "  %s: %s\n\n", o.Title(), o.Phase.Summary)
		}
	}
}
