package backupcheck

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// readInterval is how often an unchanged backup is read again.
const readInterval = time.Hour

// newestBackup identifies the newest backup of a repository, and the key with which this node reads it. It is zero for a
// repository without backups.
type newestBackup struct {
	id, url, keyVersion string
	encrypted           bool
}

type readResult = local.Result[newestBackup, state.UnusableBackup]

// readCheck returns the check that this node can still read the newest backup in a repository. A changed key would
// otherwise go unnoticed until a restore. The check reads a few kilobytes.
func readCheck(env local.Environment, name string) local.CheckConfig[newestBackup, state.UnusableBackup] {
	return local.CheckConfig[newestBackup, state.UnusableBackup]{
		Name: "the newest backup in repository " + name, Log: env.Log, Timeout: accessTimeout,
		Subject: func() (newestBackup, bool) { return newestBackupIn(env.Record(), name) },
		Measure: func(ctx context.Context, b newestBackup, _ state.UnusableBackup) (state.UnusableBackup, error) {
			if b.id == "" {
				return state.UnusableBackup{}, nil
			}
			return unusableBecause(readBackup(ctx, env, name, b.id))
		},
		IntervalAfter: func(latest readResult) time.Duration {
			if latest.Err != nil {
				return retryInterval
			}
			return readInterval
		},
		Report: func(r *state.Report, latest readResult) {
			if latest.Value.Reason != "" {
				r.UnusableBackups = with(r.UnusableBackups, name, latest.Value)
			}
		},
	}
}

// newestBackupIn returns the newest backup of a repository. It returns false while that is not known.
func newestBackupIn(rec *state.Record, name string) (newestBackup, bool) {
	if rec.LockedBy(state.LockCatalog) != nil {
		return newestBackup{}, false // a job may add or delete backups
	}
	r, inSpec := repositoryIn(rec, name)
	newest, hasBackup := rec.Catalogs[name].Newest()
	// The zero subject replaces the previous one, which discards a finding about a backup that is gone.
	if !inSpec || !hasBackup {
		return newestBackup{}, true
	}
	return newestBackup{
		id: newest.ID, url: r.URL, keyVersion: repositories.KeyFileVersion(r), encrypted: r.Encryption != nil,
	}, true
}

// unusableBecause classifies the error of reading a backup. An error that shows the backup to be unusable becomes a
// finding. Any other, such as an outage of the repository, is returned as an error, so that the check keeps its earlier
// finding.
func unusableBecause(err error) (state.UnusableBackup, error) {
	switch {
	case errors.Is(err, backup.ErrUnauthenticated):
		return state.UnusableBackup{Reason: err.Error(), Unauthenticated: true}, nil
	case errors.Is(err, backup.ErrKey), errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrNotFound):
		return state.UnusableBackup{Reason: err.Error()}, nil
	}
	return state.UnusableBackup{}, err
}

func readBackup(ctx context.Context, env local.Environment, repository, id string) error {
	from, err := env.Repositories.Open(ctx, repository)
	if err != nil {
		return err
	}
	defer from.Close()
	return restore.CheckKey(ctx, from, id)
}
