package follow

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

// OperationResult is the JSON output of every command that starts, follows or cancels an operation.
type OperationResult struct {
	Format int `json:"format"`
	// Outcome is the operation's outcome. If the command returned before the operation ended, it is one of the outcome
	// constants of this package.
	Outcome string `json:"outcome"`
	// Reason describes the outcome.
	Reason    string           `json:"reason,omitempty"`
	ElapsedMS int64            `json:"elapsed_ms,omitempty"`
	Operation *state.Operation `json:"operation,omitempty"`
	Steps     []state.RunStep  `json:"steps,omitempty"`
	// Window is set if the outcome is Waiting.
	Window *state.WindowWait `json:"window,omitempty"`
	// Plan is the preview that the command has shown. Its form depends on the command.
	Plan any `json:"plan,omitempty"`
}

// Print writes the result if JSON output was requested. It returns the write error if there is one, and otherwise
// returns outcome.
func (r OperationResult) Print(a *cli.App, outcome error) error {
	r.Format = cli.OutputFormat
	return cmp.Or(a.PrintResult(r), outcome)
}

// Operation describes how to follow one operation.
type Operation struct {
	Flags
	ID uint64
	// Job is the job of an operation that the command has just started, if it has one.
	Job *state.Job
	// Summary is shown after the ID of an operation without a job. It may be empty.
	Summary string
	// Plan is copied to the result.
	Plan any
	// Want is the outcome that counts as success. The default is state.OutcomeDone.
	Want state.Outcome
	// Verdict is the word with which success is reported. The default is the name of the outcome.
	Verdict string
}

// Run shows the progress of the operation until it ends or is stuck, and reports the outcome. It returns an error
// unless the outcome is Want, the operation waits for a maintenance window, or Detach is set.
func (o Operation) Run(ctx context.Context, a *cli.App, client *api.Client) error {
	last, end := o.Watch(ctx, a, client)
	return o.Report(a, last, end)
}

// Watch is the first part of [Operation.Run]: it shows the progress, and returns the last response and why it stopped.
func (o Operation) Watch(ctx context.Context, a *cli.App, client *api.Client) (api.OperationResponse, Result) {
	if o.Detach {
		return api.OperationResponse{Operation: state.Operation{ID: o.ID, Job: o.Job}}, Result{Outcome: Detached}
	}
	o.announce(a)
	w := operationWatcher{timing: a.Timing, view: NewProgress(a)}
	w.last.Operation.ID = o.ID
	poller := Poller[api.OperationResponse]{
		View: w.view, Every: a.Timing.Poll, Timeout: o.Timeout, UnknownFor: a.Timing.Election,
		Fetch: func(ctx context.Context) (api.OperationResponse, error) {
			return api.OperationRoute.Call(ctx, client, o.ID)
		},
		Read:          w.read,
		OnUnavailable: func() { w.stuck = blockerTimer{} },
	}
	// A job may finish within a second, so it is polled faster at first.
	if o.Job != nil {
		poller.Initially = firstJobPoll
	}
	end := poller.Run(ctx)
	w.view.End()
	return w.last, end
}

func (o Operation) announce(a *cli.App) {
	switch {
	case o.Job != nil:
		a.Info("Operation %d: %s.", o.ID, o.Job.Summary())
		if o.Job.Note != "" {
			a.Info("Note: %s.", o.Job.Note)
		}
	case o.Summary != "":
		a.Info("Operation %d: %s.", o.ID, o.Summary)
	default:
		a.Info("Operation %d:", o.ID)
	}
}

// Report is the second part of [Operation.Run]: it reports the results of [Operation.Watch].
func (o Operation) Report(a *cli.App, last api.OperationResponse, end Result) error {
	op := last.Operation
	if o.Detach {
		a.Info("Operation %d is in progress. Follow it with: ramctrl operation follow %[1]d", o.ID)
		return OperationResult{Outcome: Detached, Operation: &op, Plan: o.Plan}.Print(a, nil)
	}
	if op.Warning != "" {
		a.Warn("Warning: %s.", strings.TrimSuffix(op.Warning, "."))
	}
	// Phase.Outcome is set in a final phase, which only waits for standbys. The operation has taken effect, so a node
	// that stays away does not change its outcome.
	if final := op.Phase.Outcome; final != "" && (end.Outcome == Blocked || end.Outcome == TimedOut) {
		a.Warn("Not all nodes are back yet: %s. The cluster keeps retrying.", end.Reason)
		end = Result{Outcome: string(final), Reason: op.Message}
	}
	result := OperationResult{
		Outcome: end.Outcome, Reason: end.Reason, ElapsedMS: last.Elapsed.Milliseconds(),
		Operation: &op, Steps: last.Progress.Run.Steps, Plan: o.Plan,
	}
	if end.Outcome == Waiting {
		result.Window = last.Progress.Run.Window
		a.Info("Waiting: %s.\nTo continue immediately, repeat the command that started it with --now.", end.Reason)
		return result.Print(a, nil)
	}
	if end.Outcome != string(cmp.Or(o.Want, state.OutcomeDone)) {
		return result.Print(a, operationError(op, end))
	}
	a.Info("%s after %s: %s.", render.Capital(cmp.Or(o.Verdict, end.Outcome)), render.Elapsed(last.Elapsed), end.Reason)
	return result.Print(a, nil)
}

// Cancel prompts for confirmation, cancels the operation, and follows it until it has rolled back. Cancel returns an
// error if a request fails or the operator declines. Otherwise it returns the result of [Operation.Run].
func (o Operation) Cancel(ctx context.Context, a *cli.App, client *api.Client) error {
	request := api.CancelOperationRequest{ID: o.ID, DryRun: true, By: a.Sys.User}
	op, err := api.CancelOperationRoute.Call(ctx, client, request)
	if err != nil {
		return err
	}
	if err := a.Confirm(ctx, fmt.Sprintf("Cancel operation %d (%s)?", op.ID, op.Summary)); err != nil {
		return err
	}
	request.DryRun = false
	if op, err = api.CancelOperationRoute.Call(ctx, client, request); err != nil {
		return err
	}
	// If there was nothing to roll back, the operation has already ended, and its outcome is reported despite --detach.
	o.Want, o.Detach = state.OutcomeCanceled, o.Detach && op.InProgress()
	return o.Run(ctx, a, client)
}

// operationError returns the error for an operation whose outcome is not the expected one. The message includes the
// next action.
func operationError(op state.Operation, end Result) error {
	next := fmt.Sprintf("Follow it with: ramctrl operation follow %d", op.ID)
	if op.Phase.Cancel {
		next += fmt.Sprintf(". Cancel it with: ramctrl operation cancel %d", op.ID)
	}
	switch end.Outcome {
	case Unknown:
		return end.Err
	case Detached:
		return fmt.Errorf("stopped following; operation %d continues. %s", op.ID, next)
	case TimedOut:
		return fmt.Errorf("operation %d did not finish before --timeout, and continues. %s", op.ID, next)
	case Blocked:
		return fmt.Errorf("%s is stuck: %s\nThe cluster keeps retrying. %s", op.Title(), end.Reason, next)
	}
	if op.Job != nil && end.Outcome == Failed {
		return fmt.Errorf("%s failed on %s: %s\n%s", op.Title(), op.Job.Node, end.Reason, afterFailure(*op.Job))
	}
	return fmt.Errorf("%s %s: %s", op.Title(), end.Outcome, end.Reason)
}

type operationWatcher struct {
	timing cli.Timing
	view   *render.Progress

	last  api.OperationResponse
	stuck blockerTimer
	job   jobTasks
}

// read displays a response, and returns the zero Result to continue polling. Polling ends when the operation ends.
// Unless it is a job, polling also ends when it is stuck, waits for a maintenance window, or is in a settled phase, in
// which it waits for an operator or a deadline, as a major upgrade does.
func (w *operationWatcher) read(now time.Time, r api.OperationResponse) Result {
	w.last = r
	if r.Operation.Job != nil {
		w.view.Update(now, w.job.work(r))
		return jobOutcome(r.Operation)
	}
	w.view.Update(now, render.OperationWork(r))
	op, progress := r.Operation, ownProgress(r)
	if !op.InProgress() {
		return Result{Outcome: string(op.Outcome), Reason: op.Message}
	}
	if op.Phase.Settled {
		return Result{Outcome: string(state.OutcomeDone), Reason: op.Message + ", and is " + op.Phase.Summary}
	}
	if progress.Run.Window != nil && len(progress.Blocked) == 0 {
		return Result{Outcome: Waiting, Reason: fmt.Sprintf("%s waits for %s", op.Title(), progress.Run.Window)}
	}
	stuck, limit := isStuck(progress), w.timing.Stuck
	if op.Phase.Outcome != "" { // the operation has taken effect, so wait only for nodes that are making progress
		stuck = len(progress.Activities) == 0
		if len(progress.Blocked) > 0 && len(progress.Problems) == 0 { // a host is down
			limit = w.timing.Election
		}
	}
	if !stuck {
		w.stuck = blockerTimer{}
	} else if w.stuck.lasts(now, fmt.Sprint(op.Phase.Name, limit), limit) {
		return Result{Outcome: Blocked, Reason: cmp.Or(endWithProblems(Blocked, progress).Reason, "still "+op.Phase.Summary)}
	}
	return Result{}
}

// ownProgress returns the progress of an operation without the problems that cannot delay it. A restore is the remedy
// for lost or damaged data, so the servers' starts and clones may keep failing until it is committed.
func ownProgress(r api.OperationResponse) api.RunResponse {
	progress := r.Progress
	isUncommittedRestore := r.Operation.Kind == state.RestoreOperation && r.Operation.Phase.Cancel
	if !isUncommittedRestore {
		return progress
	}
	progress.Problems = maps.Clone(progress.Problems)
	maps.DeleteFunc(progress.Problems, func(_ string, p state.Problem) bool { return p.Step != state.StepRestore })
	return progress
}
