package render

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// PendingCommit describes the head commit of a source, which is not applied. The caller adds the plan.
func PendingCommit(s gitsync.Status) api.PendingChange {
	p := api.PendingChange{
		Kind: api.PendingCommit, Title: "Not applied yet", Tone: api.ToneWarn, Commit: s.HeadInfo,
		Reasons: slices.Clone(s.Effects),
	}
	// The reason for awaiting approval only repeats the effects.
	if s.State != gitsync.AwaitingApproval {
		p.Reasons = append(p.Reasons, s.Reason)
	}
	switch {
	case s.State == gitsync.AwaitingApproval:
		p.Title, p.Command = "Awaiting approval", "ramctrl source approve "+s.HeadInfo.Short()
	case s.State == gitsync.StateSuspended:
		p.Title, p.Command = "Suspended", "ramctrl source resume"
	case s.State == gitsync.Failed, s.State == gitsync.Unreachable:
		p.Title, p.Tone = "Cannot be applied", api.ToneBad
	case s.Override != nil:
		p.Title, p.Command = "Overridden", "ramctrl source resume"
	}
	return p
}

// PendingFile describes an edit of a watched spec file that awaits approval. The caller adds the plan.
func PendingFile(proposal state.ProposedSpec) api.PendingChange {
	return api.PendingChange{
		Kind: api.PendingFile, Title: "Awaiting approval", Tone: api.ToneWarn, By: proposal.By,
		Reasons: []string{proposal.Reason}, Command: "ramctrl apply --allow-destroy",
	}
}

// PendingSteps describes why no run executes the plan for the current spec. The caller adds the plan.
func PendingSteps(rec *state.Record, plan planner.Plan) api.PendingChange {
	p := api.PendingChange{Kind: api.PendingSteps, Title: "Not applied yet", Tone: api.ToneWarn, Reasons: []string{}}
	switch {
	case rec.Spec == nil:
		p.Reasons, p.Command = []string{"no spec has been applied yet"}, "ramctrl apply"
	case rec.Pause != nil:
		p.Title, p.Command = "Paused", "ramctrl resume"
		p.Reasons = []string{"the cluster was paused by " + rec.Pause.By}
	case len(plan.Blocked) > 0:
		// The plan has the reasons.
		p.Title, p.Tone = "Blocked", api.ToneBad
	}
	return p
}

// PlanTotals is PlanSummary without its label, and without the flags that ramctrl apply would need.
func PlanTotals(p planner.Plan) string {
	p.Summary.Destructive = false
	p.Summary.OutsideWindow = false
	return strings.TrimSuffix(strings.TrimPrefix(PlanSummary(p), "Plan: "), ".")
}

// Rollout converts a run for the web page, with the wording of ramctrl's progress display.
func Rollout(resp api.RunResponse) *api.Rollout {
	run, work := resp.Run, Run(resp)
	r := &api.Rollout{
		Run: run.ID, Revision: run.Revision, Trigger: run.Trigger, By: run.By, State: run.State,
		Started: run.Started, Finished: run.Finished, Elapsed: resp.Elapsed,
		Steps: []api.RolloutStep{}, Problems: []string{},
	}
	for i, task := range work.Tasks {
		step := api.RolloutStep{
			ID: run.Steps[i].ID, Text: task.Text, State: string(task.State), Note: task.Note, Elapsed: task.Elapsed,
		}
		switch {
		case task.Unfinished:
			step.State, step.Note = "failed", oneLine(run.Steps[i].Incomplete)
		case task.State == state.StepDropped:
			step.State = "skipped"
		case task.Waiting != "":
			step.Note = strings.TrimPrefix(task.Waiting, task.Text+": ")
		}
		r.Steps = append(r.Steps, step)
	}
	for _, problem := range work.Problems {
		r.Problems = append(r.Problems, problem.Text)
	}
	return r
}
