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
func (a app) startJob(ctx context.Context, f follow.Flags, begin func(*api.Client) (api.JobResponse, error)) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	resp, err := begin(client)
	if err != nil {
		return err
	}
	last, end := a.watchJob(ctx, client, resp, f)
	if f.Detach {
		return a.printJob(last, end)
	}
	return a.reportJob(last, end)
}

// watchJob announces a job that has just started and, unless --detach is set, follows it.
func (a app) watchJob(ctx context.Context, client *api.Client, resp api.JobResponse, f follow.Flags) (api.JobResponse, follow.Result) {
	if f.Detach {
		a.Info("Job %d has started: %s. %s", resp.Job.ID, render.JobOnNode(resp.Job), followJobHint(resp.Job.ID))
		return resp, follow.Result{Outcome: follow.Detached}
	}
	a.Info("Job %d: %s.", resp.Job.ID, render.JobOnNode(resp.Job))
	if resp.Job.Note != "" {
		a.Info("Note: %s.", strings.TrimSuffix(resp.Job.Note, "."))
	}
	return a.followJob(ctx, client, resp, f.Timeout)
}

func followJobHint(id uint64) string {
	return fmt.Sprintf("Follow it with: ramctrl backup jobs --follow %d. Cancel it with: ramctrl backup cancel %d", id, id)
}

// firstPoll is the initial polling interval for a job. An incremental backup may take a fraction of a second.
const firstPoll = 20 * time.Millisecond

// followJob displays a job's progress until it finishes, the timeout expires or ctx is canceled.
func (a app) followJob(ctx context.Context, client *api.Client, resp api.JobResponse, timeout time.Duration) (api.JobResponse, follow.Result) {
	w := jobWatcher{last: resp, view: follow.NewProgress(a.App)}
	poller := follow.Poller[api.JobResponse]{
		View: w.view, Every: a.Timing.Poll, Initially: firstPoll, Timeout: timeout, UnknownFor: a.Timing.Election,
		Fetch: func(ctx context.Context) (api.JobResponse, error) { return client.Job(ctx, resp.Job.ID) },
		Read:  w.read,
	}
	end := poller.Run(ctx)
	w.view.End()
	return w.last, end
}

// printJob prints the job's outcome if JSON output was requested.
func (a app) printJob(resp api.JobResponse, end follow.Result) error {
	return a.PrintResult(jobResult{cli.OutputFormat, end.Outcome, end.Reason, resp.Job, resp.Elapsed.Milliseconds()})
}

// reportJob prints the job's outcome. It returns an error unless the job succeeded.
func (a app) reportJob(resp api.JobResponse, end follow.Result) error {
	if err := a.printJob(resp, end); err != nil {
		return err
	}
	j := resp.Job
	again := followJobHint(j.ID)
	switch end.Outcome {
	case follow.Done:
		a.Info("Done: %s, took %s.", jobSummary(j), render.Elapsed(resp.Elapsed))
		if j.Result.Warning != "" {
			a.Warn("Warning: %s.", strings.TrimSuffix(j.Result.Warning, "."))
		} else if j.Kind == state.JobRestorePoint {
			a.Info("Restore the cluster to it with: ramctrl backup restore --to-point %s", j.Name)
		}
		return nil
	case follow.Failed:
		return fmt.Errorf("%s failed on %s after %s: %s\n%s", jobLabel(j), j.Node, render.Elapsed(resp.Elapsed),
			j.Error, afterFailure(j))
	case follow.Canceled:
		by := ""
		if j.Canceled != "" {
			by = " by " + j.Canceled
		}
		return fmt.Errorf("%s was canceled%s after %s: %s", jobLabel(j), by, render.Elapsed(resp.Elapsed), afterCancel(j))
	case follow.Detached:
		return fmt.Errorf("stopped following; %s continues. %s", jobLabel(j), again)
	case follow.TimedOut:
		return fmt.Errorf("%s did not finish before --timeout, and continues. %s", jobLabel(j), again)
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
		return fmt.Sprintf("backup %s, %s", r.Backup, render.ResultVolume(r))
	case j.Kind == state.JobVerify && j.Quick:
		return fmt.Sprintf("the stored data of backup %s is undamaged (%s)", j.Backup, text)
	case j.Kind == state.JobVerify:
		return fmt.Sprintf("backup %s was restored without an error (%s)", j.Backup, text)
	case j.Kind == state.JobKeep && j.KeepUntil.IsZero():
		return fmt.Sprintf("retention applies to backup %s again", j.Backup)
	case j.Kind == state.JobKeep:
		return fmt.Sprintf("backup %s is kept until %s", j.Backup, j.KeepUntil.Format(time.RFC3339))
	case j.Kind == state.JobPrune && len(r.Deleted) == 0:
		return "deleted " + state.Count(r.Segments, "WAL file")
	case j.Kind == state.JobPrune:
		return fmt.Sprintf("deleted %s, and %s that no remaining backup needs", strings.Join(r.Deleted, ", "),
			state.Count(r.Segments, "WAL file"))
	case j.Kind == state.JobExtract:
		return text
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
	case state.JobKeep:
		return "Once this is resolved, run the command again"
	case state.JobExtract:
		return "No existing object was changed. Once this is resolved, run ramctrl backup extract again."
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
	case state.JobExtract:
		return "nothing was loaded"
	case state.JobPrune:
		return "ramctrl backup list shows which backups are left"
	}
	return "see ramctrl backup jobs"
}
