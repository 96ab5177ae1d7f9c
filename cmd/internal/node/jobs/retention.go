package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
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
// may delete. It rereads the catalog from the repository: a job may have set a KeepUntil and been killed before it
// reported its result, and the catalog in the cluster state then lacks that KeepUntil. A standalone backup is kept
// without the WAL that follows it. warning names a backup that was omitted from ids.
func prepareDeletion(ctx context.Context, repository *backup.Repository, job state.Job) (ids []string, warning string, err error) {
	for _, id := range job.Standalone {
		err := updateRetention(ctx, repository, id, func(r *backup.Retention) { r.Standalone = true })
		if err != nil && !errors.Is(err, backup.ErrNotFound) {
			return nil, "", err
		}
	}
	catalog, err := repositories.CatalogOf(ctx, repository)
	if err != nil {
		return nil, "", err
	}
	ids = slices.Clone(job.Delete)
	for _, b := range catalog.Backups {
		if i := slices.Index(ids, b.ID); i >= 0 && b.KeepUntil.After(job.Started) {
			ids = slices.Delete(ids, i, i+1)
			warning = fmt.Sprintf("backup %s was not deleted, because it is kept until %s", b.ID, b.KeepUntil.Format(time.RFC3339))
		}
	}
	return ids, warning, nil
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
