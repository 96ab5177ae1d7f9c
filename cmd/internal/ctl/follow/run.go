package follow

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// RunResult is the JSON output of apply and of every other command that starts a run.
type RunResult struct {
	Format   int    `json:"format"`
	Outcome  string `json:"outcome"`
	Revision uint64 `json:"revision,omitempty"`
	Run      uint64 `json:"run,omitempty"`
	// Reason explains an outcome other than Done.
	Reason    string          `json:"reason,omitempty"`
	ElapsedMS int64           `json:"elapsed_ms,omitempty"`
	Steps     []state.RunStep `json:"steps,omitempty"`
	Plan      *planner.Plan   `json:"plan,omitempty"`
	// Window is set if the outcome is Waiting.
	Window *state.WindowWait `json:"window,omitempty"`
	// Leftovers lists the files that removed nodes left on their hosts, with the commands that delete them.
	Leftovers []string `json:"leftovers,omitempty"`
	// Failovers describes each change of the primary during the run.
	Failovers []string `json:"failovers,omitempty"`
	// Warnings describe how a cluster that the run has created from a backup differs from the original one.
	Warnings []string `json:"warnings,omitempty"`
}

// Print writes the result if JSON output was requested, and returns any write error.
func (r RunResult) Print(a *cli.App) error {
	r.Format = cli.OutputFormat
	return a.PrintResult(r)
}

// Run follows result.Run until it finishes or is stuck, and prints the outcome. It returns an error unless the run
// succeeds or waits for a maintenance window.
func Run(ctx context.Context, a *cli.App, client *api.Client, result RunResult, timeout time.Duration) error {
	end, w := watch(ctx, a, client, result.Run, timeout)
	// The watcher follows a superseded run to its successor, which may belong to another revision. Its success is then
	// not that of the revision that the command has applied.
	result.Revision = cmp.Or(result.Revision, w.last.Run.Revision)
	if now := w.last.Run.Revision; (end.Outcome == Done || end.Outcome == Waiting) && now != result.Revision {
		end = Result{Outcome: Superseded, Reason: fmt.Sprintf("revision %d was replaced by revision %d before "+
			"it was complete", result.Revision, now)}
	}
	result.Run = w.run
	result.Outcome = end.Outcome
	result.Reason = end.Reason
	result.Steps = w.last.Run.Steps
	result.ElapsedMS = w.last.Elapsed.Milliseconds()
	result.Leftovers = w.last.Leftovers
	result.Failovers, result.Warnings = w.last.Failovers, w.last.Warnings
	for _, warning := range result.Warnings {
		a.Warn("Warning: %s.", warning)
	}
	for _, failover := range result.Failovers {
		a.Info("During this run, %s.", failover)
	}
	if end.Outcome == Waiting {
		result.Window = w.last.Run.Window
		a.Info("Waiting: %s.\nTo continue immediately: ramctrl apply --now", end.Reason)
		return result.Print(a)
	}
	if end.Outcome == Done {
		a.Info("Done: run %d of revision %d took %s.", result.Run, result.Revision, render.Elapsed(w.last.Elapsed))
		for _, left := range result.Leftovers {
			a.Info("\n%s", left)
		}
		reportUpgrade(ctx, a, client, result.Steps)
		return result.Print(a)
	}
	return cmp.Or(result.Print(a), runError(w.run, end))
}

// Watch is like Run without a timeout, but prints only the progress. It returns the outcome and the last response.
func Watch(ctx context.Context, a *cli.App, client *api.Client, run uint64) (Result, api.RunResponse) {
	end, w := watch(ctx, a, client, run, 0)
	return end, w.last
}

func watch(ctx context.Context, a *cli.App, client *api.Client, run uint64, timeout time.Duration) (Result, *runWatcher) {
	w := &runWatcher{run: run, stuckAfter: a.Timing.Stuck, view: NewProgress(a)}
	poller := Poller[api.RunResponse]{
		View: w.view, Every: a.Timing.Poll, Timeout: timeout, UnknownFor: a.Timing.Election,
		Fetch:         func(ctx context.Context) (api.RunResponse, error) { return api.RunRoute.Call(ctx, client, w.run) },
		Read:          w.read,
		OnUnavailable: func() { w.stuck = blockerTimer{} },
	}
	end := poller.Run(ctx)
	w.view.End()
	return end, w
}

// reportUpgrade prints what is left for the operator to do, if the steps of a run include a major upgrade.
func reportUpgrade(ctx context.Context, a *cli.App, client *api.Client, steps []state.RunStep) {
	if !slices.ContainsFunc(steps, func(s state.RunStep) bool { return s.Kind == state.StepUpgrade }) {
		return
	}
	current, err := api.StatusRoute.Call(ctx, client)
	if err != nil {
		// The run has succeeded nevertheless.
		a.Warn("Check with ramctrl status whether the upgrade needs repairs, or has yet to be finalized.")
		return
	}
	for _, c := range current.Conditions.Select(health.RepairNeeded, health.UpgradeNotFinalized) {
		a.Info("\n%s.\nNext: %s.", render.Capital(c.Message), c.Remedy)
	}
}

// runError returns the error for an unsuccessful outcome, with the next action.
func runError(run uint64, end Result) error {
	again := fmt.Sprintf("Follow it again with: ramctrl apply --follow %d", run)
	switch end.Outcome {
	case Detached:
		return fmt.Errorf("stopped following; run %d continues. %s", run, again)
	case TimedOut:
		return fmt.Errorf("run %d did not finish before --timeout, and continues. %s", run, again)
	case Superseded:
		return fmt.Errorf("%s: see ramctrl spec history", end.Reason)
	case Failed:
		return fmt.Errorf("run %d has ended: %s\nSee what is left to do with: ramctrl plan", run, end.Reason)
	case Blocked:
		return fmt.Errorf("run %d is stuck: %s\nThe cluster keeps retrying, and continues once this is resolved. %s",
			run, end.Reason, again)
	}
	return end.Err
}

// runWatcher displays the responses for a polled run.
type runWatcher struct {
	run        uint64
	stuckAfter time.Duration
	view       *render.Progress

	last  api.RunResponse
	stuck blockerTimer
}

// read displays a response, and returns the zero Result to continue polling. A finished run is Done only if it has left
// no blocker and no incomplete step.
func (w *runWatcher) read(now time.Time, resp api.RunResponse) Result {
	w.last = resp
	w.view.Update(now, render.Run(resp))
	switch resp.Run.State {
	case state.RunSuperseded:
		w.view.Note(fmt.Sprintf("run %d was superseded; following run %d, which has a new plan", w.run, w.run+1))
		w.run++ // the next run continues the remaining steps
		w.stuck = blockerTimer{}
		return Result{}
	case state.RunDone:
		// A change is held if a database was in use. It is renamed or dropped only by another apply.
		isHeld := func(b planner.Blocker) bool { return b.Code == state.CodeChangeHeld }
		switch {
		case slices.ContainsFunc(resp.Blocked, isHeld): // the cluster does not retry
			return endWithProblems(Failed, resp)
		case len(resp.Blocked) > 0:
			return endWithProblems(Blocked, resp)
		case len(render.Unfinished(resp.Run)) > 0:
			return endWithProblems(Failed, resp)
		}
		return Result{Outcome: Done}
	}
	if window := resp.Run.Window; window != nil && len(resp.Blocked) == 0 {
		return Result{Outcome: Waiting, Reason: fmt.Sprintf("the remaining steps of run %d wait for %s", w.run, window)}
	}
	if !isStuck(resp) {
		w.stuck = blockerTimer{}
	} else if w.stuck.lasts(now, Blocked, w.stuckAfter) {
		return endWithProblems(Blocked, resp)
	}
	return Result{}
}

// manyAttempts is the number of failed attempts after which a step counts as stuck.
const manyAttempts = 3

// isStuck reports whether a step keeps failing, or the run has a blocker and no step is making progress.
func isStuck(resp api.RunResponse) bool {
	for _, problem := range resp.Problems {
		if problem.Attempts >= manyAttempts {
			return true
		}
	}
	for _, s := range resp.Run.Steps {
		// Waits has the condition that a running step is waiting for, if any.
		if s.State == state.StepRunning && resp.Waits[s.ID] == "" && !statementFails(s, resp.Blocked) {
			return false
		}
	}
	return len(resp.Blocked) > 0
}

// statementFails reports whether a step executes SQL that the primary retries after an error. Such errors are blockers,
// and not among the problems of nodes.
func statementFails(s state.RunStep, blocked []planner.Blocker) bool {
	runsSQL := s.Kind == state.StepObjects || s.Kind == state.StepSlots
	return runsSQL && slices.ContainsFunc(blocked, func(b planner.Blocker) bool {
		failed := b.Code == state.CodeActionFailed || b.Code == state.CodeUnsupportedChange
		return b.Node == s.Node && failed
	})
}

func endWithProblems(outcome string, resp api.RunResponse) Result {
	var reasons []string
	for _, p := range render.Problems(resp) {
		reasons = append(reasons, p.Text)
	}
	return Result{Outcome: outcome, Reason: strings.Join(reasons, "; ")}
}
