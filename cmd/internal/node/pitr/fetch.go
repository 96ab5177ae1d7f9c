package pitr

import (
	"context"
	"errors"
	"io/fs"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// TablespaceMapper returns, for a new data directory, a function that maps each tablespace to its directory.
type TablespaceMapper func(dataDir string) func(backup.Tablespace) string

// FetchBackup returns a function that writes the files of a backup into a directory. basis is as in restore.Options.
// The directory may have the files of an interrupted call for the same backup.
func FetchBackup(
	env local.Environment, inst *instance.Instance, r *backup.Repository, e backup.Entry, tablespaces TablespaceMapper,
	basis string, progress func(done, total pg.Bytes),
) recovery.FetchFunc {
	return func(ctx context.Context, dir string) error {
		o := FetchOptions(env, inst, r, e, tablespaces, dir)
		o.Basis = basis
		o.Progress = progress
		return restore.Fetch(ctx, o)
	}
}

// FetchOptions returns the options with which FetchBackup fills a directory, without a basis or a report of progress.
func FetchOptions(
	env local.Environment, inst *instance.Instance, r *backup.Repository, e backup.Entry, tablespaces TablespaceMapper,
	dir string,
) restore.Options {
	return restore.Options{
		Repository: r, Entry: e, Dir: dir, User: inst.SystemUser(), Tablespace: tablespaces(dir),
		MakeTablespace: tablespaceMaker(inst, e.Version), Logger: env.Log, Workers: env.Workers(), Resume: true,
	}
}

// tablespaceMaker returns restore.Options.MakeTablespace. If a directory cannot be created, it removes the earlier ones,
// which are still empty. No data directory links to them yet, so nothing else would.
func tablespaceMaker(inst *instance.Instance, major int) func(dir string) error {
	var created []string
	return func(dir string) error {
		_, statErr := inst.SystemUser().WithoutRoot().Lstat(dir)
		if err := inst.Data.Tablespaces.Make(dir); err != nil {
			for _, earlier := range created {
				err = errors.Join(err, inst.Data.Tablespaces.Remove(earlier, major))
			}
			return err
		}
		if errors.Is(statErr, fs.ErrNotExist) {
			created = append(created, dir)
		}
		return nil
	}
}
