package operator

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// JobService starts the operations that run backup jobs.
type JobService struct {
	store        statestore.Store
	leader       Observer
	repositories repositories.Set
	catalog      *catalog
}

// pruneWait is how long a request waits for a deletion of backups. It is less than the timeout of clients.
const pruneWait = 10 * time.Second

// AfterPruning handles a request once no backups are being deleted, or pruneWait has passed. Retention follows each
// backup, so the next command of a script would otherwise be rejected at random.
func AfterPruning[Request, Response any](
	ctx context.Context, store statestore.Store, r Request, handle func(context.Context, Request) (Response, error),
) (Response, error) {
	deadline := time.Now().Add(pruneWait)
	waits := func() bool {
		return store.Record().ActiveOperation(state.OperationKind(state.JobPrune)) != nil && time.Now().Before(deadline)
	}
	for {
		clock.Poll(ctx, 50*time.Millisecond, func() bool { return !waits() })
		response, err := handle(ctx, r)
		// A deletion may have begun between the wait and the request. In that case, wait again.
		isBlocked := err != nil && api.CodeOf(err) == state.CodeOperationInProgress
		if !isBlocked || ctx.Err() != nil || !waits() {
			return response, err
		}
	}
}

// CreateBackup implements api.JobService.
func (s *JobService) CreateBackup(ctx context.Context, r api.CreateBackupRequest) (api.OperationResponse, error) {
	return AfterPruning(ctx, s.store, r, s.createBackup)
}

func (s *JobService) createBackup(ctx context.Context, r api.CreateBackupRequest) (api.OperationResponse, error) {
	job, err := s.newBackup(ctx, r)
	if err != nil {
		return api.OperationResponse{}, err
	}
	return s.beginJob(ctx, job)
}

// newBackup returns the job for a request, or an error if it cannot start now.
func (s *JobService) newBackup(ctx context.Context, r api.CreateBackupRequest) (state.Job, error) {
	rec := s.store.Record()
	if err := checkJobCanStart(rec); err != nil {
		return state.Job{}, err
	}
	named, err := nodeNamed(rec, r.Node)
	if err != nil {
		return state.Job{}, err
	}
	// From is a role or the name of a node. BackupName and Node are alternatives to Name and From.
	if r.From != spec.FromStandby && r.From != spec.FromPrimary {
		if err := checkNodeExists(rec, r.From); err != nil {
			return state.Job{}, err
		}
	}
	r.Name = cmp.Or(r.Name, r.BackupName)
	r.From = cmp.Or(r.From, named)
	r.By = requestedBy(ctx, r.By)
	job, from, err := s.backupJob(rec, r)
	if err != nil {
		return state.Job{}, err
	}
	job.Node, job.Note, err = backups.SourceNode(rec, s.leader.Observed(), from)
	if err != nil {
		return state.Job{}, conflict(err)
	}
	if err := rec.AdmitJob(job); err != nil {
		return state.Job{}, conflict(err)
	}
	return job, nil
}

// backupJob fills in a request's defaults from the spec's backup block. from selects the node to back up.
func (s *JobService) backupJob(rec *state.Record, r api.CreateBackupRequest) (job state.Job, from string, err error) {
	block, err := backupBlock(rec, r.Schedule)
	if err != nil {
		return job, "", err
	}
	repository, err := s.repositories.Find(cmp.Or(r.Repository, block.Repository))
	if err != nil {
		return job, "", badRequest(err)
	}
	job = state.Job{
		Kind: state.JobBackup, Repository: repository.Name, Name: cmp.Or(r.Name, block.Name, "manual"),
		MaxRate: block.MaxRate, Full: r.Full, By: r.By, Attempt: 1,
	}
	if err := ident.ValidName(job.Name); err != nil {
		return job, "", badRequest(err)
	}
	return job, cmp.Or(r.From, block.From, spec.FromStandby), nil
}

// backupBlock returns the spec's backup block with a name. Without a name it returns the only
// block, or the zero block if there are none or several.
func backupBlock(rec *state.Record, name string) (spec.Backup, error) {
	if rec.Spec == nil {
		return spec.Backup{}, errNoSpec
	}
	if name == "" {
		if len(rec.Spec.Backups) == 1 {
			return rec.Spec.Backups[0], nil
		}
		return spec.Backup{}, nil
	}
	for _, block := range rec.Spec.Backups {
		if block.Name == name {
			return block, nil
		}
	}
	return spec.Backup{}, api.Errorf(http.StatusNotFound, "the spec has no backup %q", name)
}

// VerifyBackup implements api.JobService.
func (s *JobService) VerifyBackup(ctx context.Context, r api.VerifyBackupRequest) (api.OperationResponse, error) {
	return AfterPruning(ctx, s.store, r, s.verifyBackup)
}

func (s *JobService) verifyBackup(ctx context.Context, r api.VerifyBackupRequest) (api.OperationResponse, error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	if err := checkJobCanStart(rec); err != nil {
		return api.OperationResponse{}, err
	}
	if err := checkNodeExists(rec, r.Node); err != nil {
		return api.OperationResponse{}, err
	}
	repository, err := s.catalog.openSystemOf(ctx, r.Repository, r.Backup)
	if err != nil {
		return api.OperationResponse{}, err
	}
	defer repository.Close()
	entry, err := s.catalog.findBackup(ctx, repository, r.Backup)
	if err != nil {
		return api.OperationResponse{}, err
	}
	job := state.Job{
		Kind: state.JobVerify, Repository: repository.name, Backup: entry.ID, Name: entry.Name,
		Quick: r.Quick, All: r.All, Node: r.Node, By: r.By, Attempt: 1,
	}
	if job.Node == "" {
		job.Node, err = backups.VerifyNode(rec, obs, repositories.CatalogEntry(entry, wal.ClusterHistory{}))
		if err != nil {
			return api.OperationResponse{}, conflict(err)
		}
	}
	if n, known := rec.Spec.Node(job.Node); !known || !n.HasData() || !obs.Nodes[job.Node].Reachable {
		return api.OperationResponse{}, api.Conflictf(state.CodeNodeUnreachable,
			"node %q holds no data, or its ramd is unreachable: choose another node", job.Node)
	}
	return s.beginJob(ctx, job)
}

// DeleteBackups implements api.JobService. It never deletes the newest backup that passed a restore test, or the only
// remaining backup (S7 in ARCHITECTURE.md).
func (s *JobService) DeleteBackups(ctx context.Context, r api.DeleteBackupsRequest) (api.OperationResponse, error) {
	return AfterPruning(ctx, s.store, r, s.deleteBackups)
}

func (s *JobService) deleteBackups(ctx context.Context, r api.DeleteBackupsRequest) (api.OperationResponse, error) {
	repository, err := s.catalog.openRepository(ctx, r.Repository)
	if err != nil {
		return api.OperationResponse{}, err
	}
	defer repository.Close()
	entries, err := s.catalog.listBackups(ctx, repository)
	if err != nil {
		return api.OperationResponse{}, err
	}
	if len(r.Backups) == 0 {
		return api.OperationResponse{}, api.Errorf(http.StatusBadRequest, "specify the backups to delete: see ramctrl backup list")
	}
	catalog := make([]state.CatalogBackup, len(entries))
	for i, e := range entries {
		catalog[i] = repositories.CatalogEntry(e.Entry, e.History).RelativeTo(s.store.Record())
	}
	for _, id := range r.Backups {
		if !slices.ContainsFunc(catalog, func(b state.CatalogBackup) bool { return b.ID == id }) {
			return api.OperationResponse{}, errNoBackup(id)
		}
	}
	if reason := backups.DeletionForbidden(catalog, r.Backups, time.Now()); reason != "" {
		return api.OperationResponse{}, api.Conflictf(state.CodeBackupProtected, "%s", reason)
	}
	return s.beginJob(ctx, state.Job{
		Kind: state.JobPrune, Repository: repository.name, Delete: r.Backups, Node: s.store.Record().Primary, By: r.By, Attempt: 1,
	})
}

// KeepBackup implements api.JobService.
func (s *JobService) KeepBackup(ctx context.Context, r api.KeepBackupRequest) (api.OperationResponse, error) {
	return AfterPruning(ctx, s.store, r, s.keepBackup)
}

func (s *JobService) keepBackup(ctx context.Context, r api.KeepBackupRequest) (api.OperationResponse, error) {
	if !r.Until.IsZero() && !r.Until.After(time.Now()) {
		return api.OperationResponse{}, api.Errorf(http.StatusBadRequest, "%s is in the past: specify a later time",
			r.Until.Format(time.RFC3339))
	}
	repository, err := s.catalog.openSystemOf(ctx, r.Repository, r.Backup)
	if err != nil {
		return api.OperationResponse{}, err
	}
	defer repository.Close()
	entry, err := s.catalog.findBackup(ctx, repository, r.Backup)
	if err != nil {
		return api.OperationResponse{}, err
	}
	return s.beginJob(ctx, state.Job{
		Kind: state.JobKeep, Repository: repository.name, Backup: entry.ID, KeepUntil: r.Until.UTC(),
		Node: s.store.Record().Primary, By: requestedBy(ctx, r.By), Attempt: 1,
	})
}

// RestorePoint implements api.JobService.
func (s *JobService) RestorePoint(ctx context.Context, r api.RestorePointRequest) (api.OperationResponse, error) {
	if err := ident.ValidName(r.Name); err != nil {
		return api.OperationResponse{}, badRequest(err)
	}
	rec := s.store.Record()
	if rec.Spec == nil || rec.Spec.Archive == nil {
		return api.OperationResponse{}, api.Errorf(http.StatusConflict,
			"a restore point requires archived WAL: add archive { repository = \"...\" } to the spec")
	}
	return s.beginJob(ctx, state.Job{
		Kind: state.JobRestorePoint, Repository: rec.Spec.Archive.Repository, Name: r.Name, Node: rec.Primary, By: r.By, Attempt: 1,
	})
}

// checkJobCanStart returns an error if no job can start now, whichever locks it needs.
func checkJobCanStart(rec *state.Record) error {
	if rec.SystemID == 0 {
		return api.Conflictf(state.CodeNoPrimary, "the cluster has no data yet: see ramctrl status")
	}
	if err := rec.Admit(state.ToStartJob); err != nil {
		return conflict(err)
	}
	return nil
}

// writingJobs are the kinds of jobs that change a repository.
var writingJobs = []state.JobKind{state.JobBackup, state.JobPrune, state.JobKeep}

// beginJob commits the start of a job, and returns its operation. job.Node is empty if the job was meant for the
// primary and there is none.
func (s *JobService) beginJob(ctx context.Context, job state.Job) (api.OperationResponse, error) {
	if err := checkJobCanStart(s.store.Record()); err != nil {
		return api.OperationResponse{}, err
	}
	// A job that only reads can use a read-only repository.
	if block, err := s.repositories.Find(job.Repository); err == nil && slices.Contains(writingJobs, job.Kind) {
		if err := repositories.CheckWritable(block); err != nil {
			return api.OperationResponse{}, badRequest(err)
		}
	}
	if job.Node == "" {
		return api.OperationResponse{}, api.Conflictf(state.CodeNoPrimary,
			"the cluster has no primary: retry when ramctrl status shows one")
	}
	after, err := s.store.ProposeRecord(ctx, state.Command{At: time.Now().UTC(), By: job.By, BeginJob: &state.BeginJob{Job: job}})
	if err != nil {
		return api.OperationResponse{}, err
	}
	op, err := findOperation(after, after.LastOperation)
	return api.OperationResponse{Operation: op, Progress: noSteps()}, err
}
