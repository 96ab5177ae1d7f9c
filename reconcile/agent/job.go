package agent

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// JobRunner runs the backup jobs that the leader assigns to a node.
type JobRunner interface {
	// RunJob runs one job to completion and may call progress any number of times. When ctx is done, it returns
	// promptly and leaves nothing that could be mistaken for a complete backup.
	RunJob(ctx context.Context, job state.Job, progress func(phase string, done, total pg.Bytes)) (state.JobResult, error)
}

// runningJob is the latest job that this process started. It may have finished.
type runningJob struct {
	job     state.Job
	started time.Time
	cancel  context.CancelFunc
	report  state.JobReport // For is set by jobReport
}

// updateJob starts the job that the leader has assigned to this node. A running job is canceled when the leader
// cancels or withdraws it. A finished job stays in the reports until the leader has recorded its result.
func (a *Agent) updateJob(ctx context.Context, job *state.Job) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.cfg.JobRunner == nil:
		return
	case a.job != nil && (job == nil || job.ID != a.job.job.ID):
		a.job.cancel()
		a.job = nil
	case a.job != nil && job.Canceled != "":
		a.job.cancel()
	}
	if job == nil || a.job != nil || ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &runningJob{job: *job, started: time.Now(), cancel: cancel, report: state.JobReport{ID: job.ID, State: state.JobRunning}}
	if job.Canceled != "" {
		cancel()
	}
	a.job = r
	a.background.Go(func() { a.runJob(ctx, r) })
	signal(a.reportSignal)
}

// runJob runs a job and stores its result.
func (a *Agent) runJob(ctx context.Context, r *runningJob) {
	defer r.cancel()
	log := a.cfg.Logger.With().Uint64("job", r.job.ID).Str("kind", string(r.job.Kind)).Logger()
	log.Info().Str("what", r.job.Title()).Msg("job started")
	result, err := a.cfg.JobRunner.RunJob(ctx, r.job, func(phase string, done, total pg.Bytes) {
		a.mu.Lock()
		defer a.mu.Unlock()
		r.report.Phase, r.report.Done, r.report.Total = phase, done, total
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	r.report.State, r.report.Result = state.JobDone, result
	switch {
	case err != nil && (errors.Is(err, context.Canceled) || ctx.Err() != nil):
		r.report.State = state.JobCanceled
		log.Info().Msg("job canceled")
	case err != nil:
		r.report.State, r.report.Error = state.JobFailed, err.Error()
		log.Warn().Err(err).Msg("job failed")
	default:
		log.Info().Dur("took", time.Since(r.started)).Msg("job finished")
	}
	r.report.For = time.Since(r.started)
	signal(a.reportSignal)
}

// jobReport returns the state of the job for a report, or nil when there is none. The caller
// holds mu.
func (a *Agent) jobReport(now time.Time) *state.JobReport {
	if a.job == nil {
		return nil
	}
	r := a.job.report
	if r.State == state.JobRunning {
		r.For = now.Sub(a.job.started)
	}
	return &r
}
