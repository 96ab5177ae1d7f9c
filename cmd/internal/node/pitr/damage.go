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

// ProcessError is the failure of a restore in another process, with its Suspects.
type ProcessError struct {
	Text     string
	Suspects []string
}

func (e *ProcessError) Error() string { return e.Text }

// Suspects returns the objects whose damage may have made the restore of a backup end with failure.
func Suspects(id string, failure error) []string {
	if failed, ok := errors.AsType[*ProcessError](failure); ok {
		return failed.Suspects
	}
	if !wal.IsUnusable(failure) {
		return nil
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
	return suspects
}

// RecordDamage records the damage in a repository, if any, that has made the restore of a backup end with failure.
func RecordDamage(ctx context.Context, env *local.Environment, repository, id string, failure error) {
	suspects := Suspects(id, failure)
	if len(suspects) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	o := audit.Options{Suspects: suspects, Node: env.Node, Workers: env.Workers()}
	if err := env.Repositories.RecordDamage(ctx, repository, o); err != nil {
		env.Log.Info().Err(err).Str("repository", repository).Msg("the damage that a restore has found is not recorded")
	}
}
