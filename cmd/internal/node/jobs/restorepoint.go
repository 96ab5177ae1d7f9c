package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// pointArchiveTimeout is how long a restore point job waits for its WAL to be archived.
	pointArchiveTimeout = 30 * time.Second
	// pointCheckTimeout limits the subsequent check of the repository, and pointReadLimit the part of it that reads
	// WAL.
	pointCheckTimeout = time.Minute
	pointReadLimit    = 5 * time.Second
)

// createRestorePoint writes a named restore point to the primary's WAL. The result has a warning if the cluster cannot
// be restored to it, because operators rely on the point for their next steps.
func (r Runner) createRestorePoint(ctx context.Context, job state.Job) (state.JobResult, error) {
	inst, err := r.server.Instance(ctx)
	if err != nil {
		return state.JobResult{}, err
	}
	timeline, lsn, err := inst.Replication.RestorePoint(ctx, job.Name)
	if err != nil {
		return state.JobResult{}, err
	}
	result := state.JobResult{Timeline: timeline, LSN: lsn, Text: "LSN " + lsn.String()}
	archiveErr := r.archive.AwaitBacklog(ctx, pointArchiveTimeout)
	if err := r.checkRecoveryTo(ctx, job.Repository, lsn); err != nil {
		result.Warning = "the cluster cannot be restored to this point at present: " + err.Error()
		if archiveErr != nil {
			result.Warning += "; " + archiveErr.Error()
		}
	}
	if earlier, found := r.env.Record().FindRestorePoint(job.Name); found {
		result.Warning = strings.TrimPrefix(result.Warning+"; ", "; ") + fmt.Sprintf("the name no longer refers to the "+
			"restore point of %s, which ends at LSN %s on timeline %d; only a time or an LSN selects that moment now",
			earlier.At.Format(time.RFC3339), earlier.LSN, earlier.Timeline)
	}
	return result, nil
}

// checkRecoveryTo returns an error unless a repository has a backup and the WAL from there to a position.
func (r Runner) checkRecoveryTo(ctx context.Context, name string, lsn pg.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, pointCheckTimeout)
	defer cancel()
	r.env.Repositories.Retry = backup.Retry{} // report an outage as a warning instead of waiting
	repository, err := r.env.Repositories.Open(ctx, name)
	if err != nil {
		return err
	}
	defer repository.Close()
	entries, err := r.env.Repositories.Backups(ctx, name, repository)
	if err != nil {
		return err
	}
	history := repositories.HistoryOf(ctx, repository)
	entry, err := repositories.ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{LSN: lsn}, history)
	if err != nil {
		return err
	}
	window, err := wal.FindRecoveryWindow(ctx, repository, entry)
	switch {
	case err != nil:
		return err
	case window.To < lsn && len(window.Gaps) > 0:
		return fmt.Errorf("the repository lacks WAL segment %s", window.Gaps[0])
	case window.To < lsn:
		return fmt.Errorf("the WAL in the repository ends at LSN %s", window.To)
	}
	chain, err := wal.VerifyChain(ctx, repository, entry, window, wal.Target{LSN: lsn}, pointReadLimit)
	if err == nil && chain.Damage != nil {
		return fmt.Errorf("%w; take a new backup with ramctrl backup create, and create the point again", chain.Damage)
	}
	return errors.Join(err, chain.KeyError)
}
