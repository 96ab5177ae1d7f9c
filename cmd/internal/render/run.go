package render

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Run converts a run for display by a Progress. Each step has the summary that it has in the plan, but not its
// number: steps run concurrently, and so end in any order.
func Run(resp api.RunResponse) Work {
	run := resp.Run
	work := Work{Title: fmt.Sprintf("run %d", run.ID), Counted: true, Elapsed: resp.Elapsed, Problems: Problems(resp)}
	for i, s := range run.Steps {
		t := Task{
			ID: fmt.Sprint(run.ID, " ", s.ID), IsStep: true, State: s.State, Unfinished: s.Incomplete != "",
			Text: oneLine(s.Summary), Note: addedNote(s),
		}
		if i < len(resp.StepElapsed) {
			t.Elapsed = resp.StepElapsed[i]
		}
		waits, activity := oneLine(resp.Waits[s.ID]), resp.Activities[s.Node]
		switch {
		case s.State == state.StepDone || s.State == state.StepDropped:
		case waits != "":
			if s.Kind != state.StepFailover { // for a failover, the text is a complete sentence
				waits = "waits for " + waits
			}
			t.State, t.Waiting = state.StepPending, t.Text+": "+waits
		case s.State == state.StepRunning && activity.Step == s.Kind:
			t.Text += transferred(activity)
		}
		work.Tasks = append(work.Tasks, t)
	}
	return work
}

// addedNote explains a step that the original plan did not contain. It returns an empty string for other steps.
func addedNote(s state.RunStep) string {
	switch {
	case !s.Added:
		return ""
	case s.Reason == "":
		return "added to the plan"
	}
	return "added to the plan: " + oneLine(s.Reason)
}

// Problems returns the failures reported by nodes, followed by other blockers and incomplete steps.
func Problems(resp api.RunResponse) []Problem {
	var list []Problem
	reported := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(resp.Problems)) {
		text := fmt.Sprintf("node %s: %s", node, oneLine(resp.Problems[node].Text))
		reported[text] = true
		list = append(list, Problem{"problem " + node, text})
	}
	for _, b := range resp.Blocked {
		if text := oneLine(b.Reason); !reported[text] {
			list = append(list, Problem{"blocked " + b.Node + text, text})
		}
	}
	return append(list, Unfinished(resp.Run)...)
}

// Unfinished returns the steps that a run needed but did not complete.
func Unfinished(run state.Run) []Problem {
	left := map[string]bool{}
	for _, s := range run.Steps {
		left[s.Node] = left[s.Node] || s.Kind == state.StepLeave && s.State == state.StepDone
	}
	var list []Problem
	for _, s := range run.Steps {
		removedAnyway := s.Kind == state.StepRetire && left[s.Node]
		clonedInstead := s.Kind == state.StepRewind && run.Step(state.StepClone.ID(s.Node)) >= 0
		if s.Incomplete != "" && !removedAnyway && !clonedInstead {
			list = append(list, Problem{"unfinished " + s.ID, "not completed: " + oneLine(s.Summary+": "+s.Incomplete)})
		}
	}
	return list
}
