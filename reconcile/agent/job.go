package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// JobRunner runs the backup jobs that the leader assigns to a node.
type JobRunner interface {
	// RunJob runs one job to completion and may call progress any number of times. When ctx is done, it returns
	// promptly and leaves nothing that could be mistaken for a complete backup. It is called concurrently for jobs whose
	// locks do not conflict.
	RunJob(ctx context.Context, job state.Job, progress func(phase string, done, total pg.Bytes)) (state.JobResult, error)
}

// runningJob is a job that this process started. It may have finished.
type runningJob struct {
	job     state.Job
	started time.Time
	cancel  context.CancelFunc
	report  state.JobReport // For is set by jobReports
}

// updateJobs starts the jobs that the leader has assigned to this node. A running job is canceled when the leader
// cancels or withdraws it. A finished job stays in the reports until the leader has recorded its result.
func (a *Agent) updateJobs(ctx context.Context, assigned []state.Operation) {
	if a.cfg.JobRunner == nil || ctx.Err() != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.jobs = slices.DeleteFunc(a.jobs, func(r *runningJob) bool {
		i := slices.IndexFunc(assigned, func(op state.Operation) bool { return op.ID == r.job.ID })
		// Reverts is set once the job is being canceled. It is still reported until the leader withdraws it.
		if i < 0 || assigned[i].Phase.Reverts {
			r.cancel()
		}
		return i < 0
	})
	for _, op := range assigned {
		if !slices.ContainsFunc(a.jobs, func(r *runningJob) bool { return r.job.ID == op.ID }) {
			a.startJob(ctx, op)
		}
	}
}

// startJob runs a job in the background. It does so even if the job is canceled, because an earlier process may have
// completed it. The caller holds mu.
func (a *Agent) startJob(ctx context.Context, op state.Operation) {
	ctx, cancel := context.WithCancel(ctx)
	r := &runningJob{job: *op.Job, started: time.Now(), cancel: cancel, report: state.JobReport{ID: op.ID}}
	if op.Phase.Reverts {
		cancel()
	}
	a.jobs = append(a.jobs, r)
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
		r.report.Phase = phase
		r.report.Done = done
		r.report.Total = total
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	r.report.Outcome, r.report.Result = state.OutcomeDone, result
	// A canceled job can fail with any error, such as that of a killed subprocess.
	isCanceled := errors.Is(err, context.Canceled) || ctx.Err() != nil
	switch {
	case err != nil && isCanceled:
		r.report.Outcome = state.OutcomeCanceled
		log.Info().Msg("job canceled")
	case err != nil:
		r.report.Outcome, r.report.Error = state.OutcomeFailed, err.Error()
		log.Warn().Err(err).Msg("job failed")
	default:
		log.Info().Dur("took", time.Since(r.started)).Msg("job finished")
	}
	r.report.For = time.Since(r.started)
	signal(a.reportSignal)
}

// jobReports returns the states of the jobs for a report. The caller holds mu.
func (a *Agent) jobReports(now time.Time) (reports []state.JobReport) {
	for _, job := range a.jobs {
		r := job.report
		if r.Outcome == "" {
			r.For = now.Sub(job.started)
		}
		reports = append(reports, r)
	}
	return reports
}
