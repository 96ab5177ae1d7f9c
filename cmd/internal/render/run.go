package render

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
)

// Run is a run as a Progress shows it.
func Run(answer api.RunAnswer) Work {
	work := Work{Title: fmt.Sprintf("run %d", answer.Run.ID), Counted: true, Elapsed: answer.Elapsed, Problems: Problems(answer)}
	for i, s := range answer.Run.Steps {
		t := Task{ID: s.ID, State: s.State, Unfinished: isUnfinished(s)}
		if i < len(answer.StepElapsed) {
			t.Elapsed = answer.StepElapsed[i]
		}
		switch s.State {
		case state.StepDone:
			t.Text = doneText(s)
		case state.StepRunning:
			t.Text = runningText(s, answer)
		default:
			t.Text = summary(s)
		}
		if waits := answer.Waits[s.ID]; waits != "" {
			if s.State == state.StepRunning {
				t.State, t.Text = state.StepPending, summary(s) // it has begun, and cannot go on
			}
			t.Waiting = subject(s) + "waits for " + oneLine(waits)
			if s.Kind == state.StepFailover { // its text is a whole sentence
				t.Waiting = oneLine(waits)
			}
		}
		work.Tasks = append(work.Tasks, t)
	}
	return work
}

func subject(s state.RunStep) string {
	if s.Node == "" {
		return ""
	}
	return "node " + s.Node + ": "
}

// stepWords describe a step while it runs and once it is done. The summary of the
// step stands for a kind that is not listed.
var stepWords = map[state.StepKind]struct{ running, done string }{
	state.StepJoin:      {"joining the cluster", "joined the cluster"},
	state.StepMove:      {"changing its address", "reached at its new address"},
	state.StepInit:      {"initialising PostgreSQL", "initialised, runs as primary"},
	state.StepAdopt:     {"taking over PostgreSQL", "taken over"},
	state.StepRelease:   {"restarting PostgreSQL without ram", "runs without ram"},
	state.StepClone:     {"cloning", "cloned"},
	state.StepConfigure: {"loading its configuration", "configured"},
	state.StepStart:     {"starting PostgreSQL", "started"},
	state.StepRestart:   {"restarting PostgreSQL", "restarted"},
	state.StepFollow:    {"connecting to its upstream", "streams"},
	state.StepSlots:     {"creating logical slots", "has its logical slots"},
	state.StepRewind:    {"rewinding its data", "rewound"},
	state.StepRetire:    {"stopping PostgreSQL and renaming its data directory", "stopped, its data directory renamed and kept"},
	state.StepLeave:     {"leaving the cluster", "left the cluster"},
}

// runningText is a running step: node b: cloning from a, 412 MB of 1.2 GB.
func runningText(s state.RunStep, answer api.RunAnswer) string {
	activity, busy := answer.Activities[s.Node]
	if busy && activity.Step == s.Kind && (activity.Total > 0 || activity.Done > 0 || s.Kind == state.StepClone) {
		return subject(s) + Activity(activity, s.From)
	}
	words, known := stepWords[s.Kind]
	switch {
	case !known:
		return summary(s)
	case s.From != "":
		return subject(s) + words.running + " from " + s.From
	}
	return subject(s) + words.running
}

// summary is the summary of a step, with its node.
func summary(s state.RunStep) string {
	text := oneLine(s.Summary)
	if strings.HasPrefix(text, "node "+s.Node+" ") {
		return text
	}
	return subject(s) + text
}

func doneText(s state.RunStep) string {
	s.Summary = strings.TrimPrefix(s.Summary, "have ") // commits wait for any 1 of b
	words, known := stepWords[s.Kind]
	switch {
	case !known:
		return summary(s)
	case s.From != "":
		return subject(s) + words.done + " from " + s.From
	}
	return subject(s) + words.done
}

// Problems are the failures that nodes report, then what is blocked for other reasons or was not completed.
func Problems(answer api.RunAnswer) []Problem {
	var list []Problem
	reported := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(answer.Problems)) {
		text := fmt.Sprintf("node %s: %s", node, oneLine(answer.Problems[node].Text))
		reported[text] = true
		list = append(list, Problem{"problem " + node, text})
	}
	return slices.Concat(list, Blocked(answer.Blocked, reported), Unfinished(answer.Run))
}

// Unfinished are the steps that a run needed and did not complete. A removed node that did
// not answer has left the cluster without stopping its PostgreSQL: it does that when it is back, and nothing is left to do here.
func Unfinished(run state.Run) []Problem {
	left := map[string]bool{}
	for _, s := range run.Steps {
		left[s.Node] = left[s.Node] || s.Kind == state.StepLeave && s.State == state.StepDone
	}
	var list []Problem
	for _, s := range run.Steps {
		if isUnfinished(s) && !(s.Kind == state.StepRetire && left[s.Node]) {
			list = append(list, Problem{"unfinished " + s.ID, "not completed: " + oneLine(s.Summary+": "+s.Incomplete)})
		}
	}
	return list
}

func isUnfinished(s state.RunStep) bool { return s.Incomplete != "" }

// Blocked are the reasons why something cannot be done now, without those that were
// reported already.
func Blocked(blocked []reconcile.Obstacle, reported map[string]bool) []Problem {
	var list []Problem
	for _, b := range blocked {
		if text := oneLine(b.Reason); !reported[text] {
			list = append(list, Problem{"blocked " + b.Node + text, text})
		}
	}
	return list
}
