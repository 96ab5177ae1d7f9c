package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// keep stores the time until which a backup is kept regardless of the retention policy.
func (r Runner) keep(ctx context.Context, job state.Job) (state.JobResult, error) {
	result := state.JobResult{Backup: job.Backup}
	repository, err := r.env.Repositories.OpenForWriting(ctx, job.Repository)
	if err != nil {
		return result, err
	}
	defer repository.Close()
	err = updateRetention(ctx, repository, job.Backup, func(r *backup.Retention) { r.KeepUntil, r.By = job.KeepUntil, job.By })
	if err != nil {
		return result, err
	}
	result.Catalog, err = repositories.CatalogOf(ctx, repository)
	return result, err
}

func updateRetention(ctx context.Context, repository *backup.Repository, id string, change func(*backup.Retention)) error {
	system, err := repositories.Locate(ctx, repository, id)
	if err != nil {
		return err
	}
	return system.UpdateRetention(ctx, id, change)
}

// prepareDeletion marks the backups that a prune job makes standalone, and returns the IDs of the backups that the job
// may delete. A standalone backup is kept without the WAL that follows it. warning names a backup that is omitted from ids.
//
// The job was planned with the catalog in the cluster state. That lacks the findings of a verification in progress, and the
// changes of a job that was killed, so the repository is listed again (S7).
func (r Runner) prepareDeletion(
	ctx context.Context, repository *backup.Repository, job state.Job,
) (ids []string, warning string, err error) {
	catalog, err := repositories.CatalogOf(ctx, repository)
	if err != nil {
		return nil, "", err
	}
	pruning := backups.Pruning{Delete: slices.Clone(job.Delete), Standalone: job.Standalone}
	for _, b := range catalog.Backups {
		if i := slices.Index(pruning.Delete, b.ID); i >= 0 && b.KeepUntil.After(job.Started) {
			pruning.Delete = slices.Delete(pruning.Delete, i, i+1)
			warning = fmt.Sprintf("backup %s was not deleted, because it is kept until %s", b.ID, b.KeepUntil.Format(time.RFC3339))
		}
	}
	if job.Schedule != "" {
		planned := pruning.Delete
		pruning = confirmRetention(r.env.Record(), job, pruning, catalog.Backups)
		if i := slices.IndexFunc(planned, func(id string) bool { return !slices.Contains(pruning.Delete, id) }); i >= 0 {
			warning = fmt.Sprintf("backup %s was not deleted, because the retention now keeps it", planned[i])
		}
	}
	for _, id := range pruning.Standalone {
		err := updateRetention(ctx, repository, id, func(r *backup.Retention) { r.Standalone = true })
		if err != nil && !errors.Is(err, backup.ErrNotFound) {
			return nil, "", err
		}
	}
	return pruning.Delete, warning, nil
}

// confirmRetention returns the part of a pruning that the job's backup block requires for the listed backups.
func confirmRetention(rec *state.Record, job state.Job, p backups.Pruning, listed []state.CatalogBackup) backups.Pruning {
	i := slices.IndexFunc(rec.Spec.Backups, func(b spec.Backup) bool { return b.Name == job.Schedule })
	if i < 0 {
		// The block has been removed, so its backups no longer expire.
		return backups.Pruning{}
	}
	var relative []state.CatalogBackup
	for _, b := range listed {
		relative = append(relative, b.RelativeTo(rec))
	}
	return p.Confirm(rec.Spec.Backups[i], relative, job.Started)
}

// extendLocks extends the object locks of a repository after a backup. A failure is only a warning, because the backup
// is complete and the next backup retries the extension.
func extendLocks(ctx context.Context, repository *backup.Repository, progress Progress) (warning string) {
	_, err := repository.ExtendLocks(ctx, time.Now(), func(done, total int) {
		if done%1000 == 0 {
			progress(fmt.Sprintf("extending the locks of %d of %d objects", min(done+1000, total), total), 0, 0)
		}
	})
	if err != nil {
		return fmt.Sprintf("older objects, which this backup may share, are not locked for the days of object_lock: %s", err)
	}
	return ""
}
