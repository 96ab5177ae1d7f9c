package operator

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Core is the part of the services on which the service of a feature builds. It is safe for concurrent use.
type Core struct {
	Store  statestore.Store
	Leader Observer

	jobs    *JobService
	catalog *catalog
}

// Conflict returns err as an API error with status 409, and with the code of the *state.Conflict that it wraps, if any.
func Conflict(err error) error { return conflict(err) }

// CheckJob returns an API error if no job can start now, or if node is neither empty nor a node of the cluster.
func CheckJob(rec *state.Record, node string) error {
	if err := checkJobCanStart(rec); err != nil {
		return err
	}
	return checkNodeExists(rec, node)
}

// BeginJob commits the start of a job, and returns its operation or an API error.
func (c Core) BeginJob(ctx context.Context, job state.Job) (api.OperationResponse, error) {
	return c.jobs.beginJob(ctx, job)
}

// Recovery is a backup from which the archived WAL leads to a target.
type Recovery struct {
	Repository     *backup.Repository
	RepositoryName string
	Entry          backup.Entry
	Info           api.BackupInfo
	// Timeline is state.RestoreSource.Timeline, and Range the targets that the backup can reach.
	Timeline pg.Timeline
	Range    *api.RecoveryRange
	// WAL is the stored size of the WAL up to the target.
	WAL      pg.Bytes
	Warnings []string
}

// ChooseRecovery chooses the backup for a target as a restore does. An empty repository or backupID stands for the
// default. Unless it returns an API error, the caller must close the Repository of the result.
func (c Core) ChooseRecovery(
	ctx context.Context, rec *state.Record, repository, backupID string, target state.RecoveryTarget,
) (Recovery, error) {
	opened, err := c.catalog.openRepository(ctx, repository)
	if err != nil {
		return Recovery{}, err
	}
	chosen, err := c.catalog.chooseBackup(ctx, rec, opened, api.RestoreRequest{Backup: backupID, Target: target})
	if err != nil {
		opened.Close()
		return Recovery{}, err
	}
	return Recovery{
		Repository: opened.Repository, RepositoryName: opened.name, Entry: chosen.entry,
		Info:     c.catalog.backupInfo(opened.name, chosen.entry, wal.ClusterHistory{}),
		Timeline: chosen.timeline, Range: chosen.window, WAL: pg.Bytes(chosen.archived.StoredUpTo(chosen.goal)),
		Warnings: chosen.warnings,
	}, nil
}
