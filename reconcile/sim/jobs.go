package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// jobModel is the content of the repository as far as jobs are concerned. Its backups have no data, so a restore uses
// repository.backup.
type jobModel struct {
	// stored has the backups, oldest first.
	stored []state.CatalogBackup
	// holdsVerifications is set while no verification ends unless it is stopped.
	holdsVerifications bool
}

// assignedJobs are the jobs of one ramd process.
type assignedJobs struct {
	// requestedAt is the time of the report whose reply has assigned them.
	requestedAt time.Duration
	running     []*runningJob
}

// runningJob is a job that a ramd has started. It has ended if its report has an outcome.
type runningJob struct {
	job      state.Job
	canceled bool
	report   state.JobReport
}

// AllowJobs makes the nodes run backups, verifications and deletions, and the operator in Run request the first two. The
// spec must have one backup block, and TakeBackup must have been called. Only the stepwise driver runs jobs.
func (w *World) AllowJobs() {
	w.jobs = &jobModel{}
	w.enabledFaults = append(w.enabledFaults,
		faultKind{"operator backs up", 15, func(w *World, h *host) { _ = w.StartJob(state.JobBackup, h.name) }},
		faultKind{"operator verifies", 10, func(w *World, h *host) { _ = w.StartJob(state.JobVerify, h.name) }})
}

// HoldVerifications sets whether verifications take forever, as they seem to on a large database.
func (w *World) HoldVerifications(hold bool) { w.jobs.holdsVerifications = hold }

// StoredBackups returns the IDs of the backups in the repository, oldest first.
func (w *World) StoredBackups() (ids []string) {
	for _, b := range w.jobs.stored {
		ids = append(ids, b.ID)
	}
	return ids
}

// StartJob requests a backup, or a verification of the newest backup, on a node. It returns an error if there is no
// leader or nothing to verify, or if the job is not admitted.
func (w *World) StartJob(kind state.JobKind, node string) error {
	h := w.anyLeader()
	if h == nil {
		return errors.New("there is no leader")
	}
	block := h.appliedRecord().Spec.Backups[0]
	job := state.Job{Kind: kind, Repository: block.Repository, Name: block.Name, Node: node, Attempt: 1}
	if kind == state.JobVerify {
		if len(w.jobs.stored) == 0 {
			return errors.New("there is no backup")
		}
		job.Backup = w.jobs.stored[len(w.jobs.stored)-1].ID
	}
	return w.decide(h, state.Command{BeginJob: &state.BeginJob{Job: job}}, "OPERATOR "+job.Title()+" on "+node)
}

// updateJobs starts, cancels and forgets jobs after the reply to a report, as agent.Agent does.
func (h *host) updateJobs(active []state.Operation, requestedAt time.Duration) {
	jobs := &h.ramd.jobs
	// A real agent sends one report at a time, so no reply overtakes another.
	if h.w.jobs == nil || requestedAt < jobs.requestedAt {
		return
	}
	previous := jobs.running
	*jobs = assignedJobs{requestedAt: requestedAt}
	for _, op := range active {
		if op.Job.Node != h.name {
			continue
		}
		r := &runningJob{job: *op.Job, report: state.JobReport{ID: op.ID}}
		if i := slices.IndexFunc(previous, func(r *runningJob) bool { return r.job.ID == op.ID }); i >= 0 {
			r = previous[i]
		}
		r.canceled = op.Phase.Reverts
		jobs.running = append(jobs.running, r)
	}
}

// reportJobs adds the jobs to a report, and the free space by which the node of a verification is chosen.
func (h *host) reportJobs(report *state.Report) {
	if h.w.jobs == nil {
		return
	}
	report.FreeSpace = 100 * pg.GB
	for _, r := range h.ramd.jobs.running {
		report.Jobs = append(report.Jobs, r.report)
	}
}

// runJobs ends some of the host's jobs.
func (h *host) runJobs() {
	w := h.w
	for _, r := range h.ramd.jobs.running {
		isHeld := r.job.Kind == state.JobVerify && w.jobs.holdsVerifications
		switch {
		case r.report.Outcome != "":
		case r.canceled && w.soon(10):
			r.report.Outcome = state.OutcomeCanceled
		case r.canceled, isHeld:
		case w.soon(jobSpeed(r.job.Kind)):
			r.report = h.completeJob(r.job)
			w.logf("%s: operation %d, %s: %s %s", h.name, r.job.ID, r.job.Title(), r.report.Outcome, r.report.Error)
		}
	}
}

// jobSpeed returns the chance in percent that a job ends in a tick. A verification often outlasts other jobs.
func jobSpeed(kind state.JobKind) int {
	if kind == state.JobVerify {
		return 1
	}
	return 5
}

// completeJob applies the effect of a job to the repository, and returns its last report.
func (h *host) completeJob(job state.Job) state.JobReport {
	w := h.w
	result := state.JobResult{Backup: job.Backup}
	var err error
	switch job.Kind {
	case state.JobBackup:
		result.Backup, err = h.storeBackup(job)
	case state.JobVerify:
		err = w.verifyBackup(job)
	case state.JobPrune:
		w.pruneBackups(job)
	}
	if err != nil {
		return state.JobReport{ID: job.ID, Outcome: state.OutcomeFailed, Error: err.Error()}
	}
	result.Catalog = &state.Catalog{At: w.time(), Backups: slices.Clone(w.jobs.stored)}
	return state.JobReport{ID: job.ID, Outcome: state.OutcomeDone, Result: result}
}

// indexOf returns the position of a backup in stored, or -1.
func (m *jobModel) indexOf(id string) int {
	return slices.IndexFunc(m.stored, func(b state.CatalogBackup) bool { return b.ID == id })
}

func (h *host) storeBackup(job state.Job) (id string, err error) {
	m := h.w.jobs
	id = fmt.Sprint("backup-", job.ID)
	if m.indexOf(id) >= 0 {
		return id, nil // an earlier ramd has stored it
	}
	if h.server == nil {
		return "", errors.New("the server is not running")
	}
	m.stored = append(m.stored, state.CatalogBackup{
		ID: id, Name: job.Name, Node: h.name, Started: h.w.time(), Finished: h.w.time(), SystemID: job.SystemID,
	})
	return id, nil
}

func (w *World) verifyBackup(job state.Job) error {
	i := w.jobs.indexOf(job.Backup)
	if i < 0 {
		return errors.New("the backup does not exist")
	}
	w.jobs.stored[i].VerifiedAt = w.time()
	return nil
}

// pruneBackups deletes the backups of a job that the retention also deletes in a new listing, as jobs.Runner does.
func (w *World) pruneBackups(job state.Job) {
	var listed []state.CatalogBackup
	for _, b := range w.jobs.stored {
		listed = append(listed, b.RelativeTo(w.Record))
	}
	pruning := backups.Pruning{Delete: job.Delete}
	if !w.mutation.TrustCatalog {
		pruning = pruning.Confirm(w.Record.Spec.Backups[0], listed, job.Started)
	}
	for _, id := range pruning.Delete {
		if i := w.jobs.indexOf(id); i >= 0 {
			w.checkDeletion(job, i)
			w.jobs.stored = slices.Delete(w.jobs.stored, i, i+1)
		}
	}
}

// checkDeletion checks that a job may delete the stored backup i.
func (w *World) checkDeletion(job state.Job, i int) {
	deleted, newer := w.jobs.stored[i], w.jobs.stored[i+1:]
	isVerified := func(b state.CatalogBackup) bool { return !b.VerifiedAt.IsZero() }
	if len(newer) == 0 {
		w.violation("S7: operation %d deletes the newest backup, %s", job.ID, deleted.ID)
	}
	if isVerified(deleted) && !slices.ContainsFunc(newer, isVerified) {
		w.violation("S7: operation %d deletes the newest verified backup, %s", job.ID, deleted.ID)
	}
	// The job of a lost node has no locks any more, so a later verification may meet its deletion.
	if op, _ := w.Record.Operation(job.ID); !op.InProgress() {
		return
	}
	for _, op := range w.Record.ActiveJobs() {
		if op.Job.Kind == state.JobVerify && op.Job.Backup == deleted.ID {
			w.violation("operation %d deletes %s while %s reads it", job.ID, deleted.ID, op.Title())
		}
	}
}

// checkJobs checks the effect of a command on the jobs and their catalog.
func (w *World) checkJobs(after *state.Record, cmd state.Command) {
	if w.jobs == nil {
		return
	}
	if op := after.LockedBy(state.LockData); op != nil && len(after.ActiveJobs()) > 0 {
		w.violation("%s replaces the data while %s runs", op.Title(), after.ActiveJobs()[0].Title())
	}
	if cmd.EndJob == nil {
		return
	}
	for _, op := range after.Operations {
		tookBackup := op.Job != nil && op.Job.Kind == state.JobBackup && op.Outcome == state.OutcomeDone
		if !tookBackup || w.jobs.indexOf(op.Job.Result.Backup) < 0 {
			continue
		}
		isTaken := func(b state.CatalogBackup) bool { return b.ID == op.Job.Result.Backup }
		if !slices.ContainsFunc(after.Catalogs[op.Job.Repository].Backups, isTaken) {
			w.violation("the catalog lacks %s after operation %d", op.Job.Result.Backup, cmd.EndJob.ID)
		}
	}
}
