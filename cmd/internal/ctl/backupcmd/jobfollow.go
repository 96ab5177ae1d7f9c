package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

// jobResult is the JSON output of commands that start or follow a job.
type jobResult struct {
	Format    int       `json:"format"`
	Outcome   string    `json:"outcome"`
	Reason    string    `json:"reason,omitempty"`
	Job       state.Job `json:"job"`
	ElapsedMS int64     `json:"elapsed_ms,omitempty"`
}

// startJob starts a job and, unless --detach is set, follows it.
func (a app) startJob(ctx context.Context, f follow.Flags, begin func(*api.Client) (api.JobAnswer, error)) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	answer, err := begin(client)
	if err != nil {
		return err
	}
	if f.Detach {
		a.Say("Job %d has started: %s. %s", answer.Job.ID, render.JobOnNode(answer.Job), followJobHint(answer.Job.ID))
		return a.printJob(answer, follow.End{Outcome: follow.Detached})
	}
	a.Say("Job %d: %s.", answer.Job.ID, render.JobOnNode(answer.Job))
	if answer.Job.Note != "" {
		a.Say("Note: %s.", strings.TrimSuffix(answer.Job.Note, "."))
	}
	last, end := a.followJob(ctx, client, answer, f.Timeout)
	return a.tellJob(last, end)
}

func followJobHint(id uint64) string {
	return fmt.Sprintf("Follow it with: ramctrl backup jobs --follow %d. Cancel it with: ramctrl backup cancel %d", id, id)
}

// followJob displays a job's progress until it finishes, the timeout expires or ctx is cancelled.
func (a app) followJob(ctx context.Context, client *api.Client, answer api.JobAnswer, timeout time.Duration) (api.JobAnswer, follow.End) {
	w := jobWatcher{last: answer, view: follow.NewProgress(a.App)}
	poller := follow.Poller[api.JobAnswer]{
		View: w.view, Every: a.Timing.Poll, Timeout: timeout, UnknownFor: a.Timing.Election,
		Ask:  func(ctx context.Context) (api.JobAnswer, error) { return client.Job(ctx, answer.Job.ID) },
		Read: w.read,
	}
	end := poller.Run(ctx)
	w.view.End()
	return w.last, end
}

// printJob prints the job's outcome if JSON output was requested.
func (a app) printJob(answer api.JobAnswer, end follow.End) error {
	if !a.JSON() {
		return nil
	}
	return a.PrintJSON(jobResult{cli.OutputFormat, end.Outcome, end.Reason, answer.Job, answer.Elapsed.Milliseconds()})
}

// tellJob prints the job's outcome. It returns an error unless the job succeeded.
func (a app) tellJob(answer api.JobAnswer, end follow.End) error {
	if err := a.printJob(answer, end); err != nil {
		return err
	}
	j := answer.Job
	again := followJobHint(j.ID)
	switch end.Outcome {
	case follow.Done:
		a.Say("Done: %s, took %s.", jobSummary(j), render.Elapsed(answer.Elapsed))
		if j.Result.Warning != "" {
			a.Warn("Warning: %s.", strings.TrimSuffix(j.Result.Warning, "."))
		} else if j.Kind == state.JobRestorePoint {
			a.Say("Restore the cluster to it with: ramctrl backup restore --to-point %s", j.Name)
		}
		return nil
	case follow.Failed:
		return fmt.Errorf("%s failed on %s after %s: %s\n%s", jobCalled(j), j.Node, render.Elapsed(answer.Elapsed),
			j.Error, afterFailure(j))
	case follow.Cancelled:
		by := ""
		if j.Cancelled != "" {
			by = " by " + j.Cancelled
		}
		return fmt.Errorf("%s was cancelled%s after %s: %s", jobCalled(j), by, render.Elapsed(answer.Elapsed), afterCancel(j))
	case follow.Detached:
		return fmt.Errorf("stopped following; %s continues. %s", jobCalled(j), again)
	case follow.TimedOut:
		return fmt.Errorf("%s did not finish before --timeout, and continues. %s", jobCalled(j), again)
	}
	if errors.Is(end.Err, api.ErrNotFound) {
		return fmt.Errorf("%w: see ramctrl backup jobs", end.Err)
	}
	return end.Err
}

// jobSummary describes the result of a successful job.
func jobSummary(j state.Job) string {
	r := j.Result
	text := strings.TrimSuffix(r.Text, ".")
	switch {
	case j.Kind == state.JobBackup && r.Backup != "":
		return fmt.Sprintf("backup %s, %s", r.Backup, render.Volume(r.Size, r.Stored))
	case j.Kind == state.JobVerify && j.Quick:
		return fmt.Sprintf("the stored data of backup %s is undamaged (%s)", j.Backup, text)
	case j.Kind == state.JobVerify:
		return fmt.Sprintf("backup %s was restored without an error (%s)", j.Backup, text)
	case j.Kind == state.JobPrune:
		return fmt.Sprintf("deleted %s, and %d WAL files that only they needed", strings.Join(r.Deleted, ", "), r.Segments)
	case j.Kind == state.JobRestorePoint:
		return fmt.Sprintf("restore point %s is at LSN %s", j.Name, r.LSN)
	}
	return j.Title()
}

// afterFailure returns the next action after a failed job.
func afterFailure(j state.Job) string {
	switch j.Kind {
	case state.JobBackup:
		return "The failed backup does not appear in ramctrl backup list. Once this is resolved, run: ramctrl backup create"
	case state.JobVerify:
		return fmt.Sprintf("See ramctrl backup show %s. Take a new backup with: ramctrl backup create", j.Backup)
	case state.JobPrune:
		return "To see which backups are left, run: ramctrl backup list"
	}
	return "Once this is resolved, run: ramctrl backup point " + j.Name
}

func afterCancel(j state.Job) string {
	switch j.Kind {
	case state.JobBackup:
		return "it does not appear in ramctrl backup list"
	case state.JobVerify:
		return "the backup was not verified"
	case state.JobPrune:
		return "ramctrl backup list shows which backups are left"
	}
	return "see ramctrl backup jobs"
}
