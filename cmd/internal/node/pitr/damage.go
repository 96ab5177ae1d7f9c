package pitr

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/wal"
)

// fileError is the reason why a Source could not serve a file.
type fileError struct {
	error
	file string
}

func (e fileError) Unwrap() error { return e.error }

// recordTimeout limits RecordDamage, which delays the report of the failure.
const recordTimeout = time.Minute

// RecordDamage records the damage in a repository, if any, that has made the restore of a backup end with failure.
func RecordDamage(ctx context.Context, env *local.Environment, repository, id string, failure error) {
	if !wal.IsUnusable(failure) {
		return
	}
	suspects := []string{backup.MapName(id)}
	if failed, ok := errors.AsType[*blocks.PackError](failure); ok {
		suspects = append(suspects, failed.Pack.Data.Object, failed.Pack.Index.Object)
	}
	if failed, ok := errors.AsType[fileError](failure); ok {
		if object, err := backup.WALName(failed.file); err == nil {
			suspects = append(suspects, object)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := env.Repositories.RecordDamage(ctx, repository, audit.Options{Suspects: suspects, Node: env.Node}); err != nil {
		env.Log.Info().Err(err).Str("repository", repository).Msg("the damage that a restore has found is not recorded")
	}
}
