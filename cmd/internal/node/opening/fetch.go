package opening

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/lazy"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// defaultCacheSize is the default of Request.CacheSize. The cache never takes more than a quarter of the spare space.
const defaultCacheSize = pg.GB

// fetcher returns the function that fills the data directory, lazily if possible. The caller must call release after
// the server has exited.
func (o *opening) fetcher(ctx context.Context) (fetch recovery.FetchFunc, release func() error, err error) {
	nothing := func() error { return nil }
	if o.Keep != "" {
		return o.fetchAll, nothing, nil
	}
	if err := o.user.MakeDir(o.dirs.mountPoint()); err != nil {
		return nil, nil, err
	}
	from, err := blocks.Open(ctx, o.repository, o.entry)
	if err != nil {
		return nil, nil, err
	}
	from.ScratchDir = o.dirs.cache
	o.mounted, err = lazy.Mount(ctx, lazy.Options{
		Backup: from, MountPoint: o.dirs.mountPoint(), Dir: o.dirs.cache, User: o.user, Workers: o.Workers,
		CacheSize: min(cmp.Or(o.CacheSize, defaultCacheSize), disks.SpareSpace(o.dirs.cache)/4),
		OnError: func(err error) {
			o.readErr.Store(&err)
			o.observer.warn("%v", err)
		},
	})
	if err != nil {
		from.Close()
		o.observer.warn("fetching the whole backup, because FUSE is not available (%s); it needs /dev/fuse, and "+
			"either root or the package fuse3", strings.TrimSpace(err.Error()))
		return o.fetchAll, nothing, nil
	}
	release = func() error {
		defer from.Close()
		return o.mounted.Close()
	}
	return o.fetchLazily, release, nil
}

// restoreOptions returns the options for a restore of all files. A directory that is kept is flushed at the end.
func (o *opening) restoreOptions(dir string) restore.Options {
	return restore.Options{
		Repository: o.repository, Entry: o.entry, Dir: dir, User: o.user, NoFlush: true,
		Workers: o.Workers, Logger: zerolog.Nop(),
		Tablespace: func(t backup.Tablespace) string { return filepath.Join(o.dirs.tablespaces, fmt.Sprint(t.OID)) },
		Progress: func(done, total pg.Bytes) {
			o.observer.progress(recovery.RecoveryProgress{Phase: recovery.PhaseFetch, Done: int64(done), Total: int64(total)})
		},
	}
}

func (o *opening) fetchAll(ctx context.Context, dir string) error {
	if needed, spare := pg.Bytes(o.entry.Size), disks.SpareSpace(dir); needed > spare {
		return fmt.Errorf("backup %s needs %s in %s, and %s are available; free some space, or choose another directory",
			o.entry.ID, needed.Human(), filepath.Dir(dir), spare.Human())
	}
	return restore.Fetch(ctx, o.restoreOptions(dir))
}

// isOfDatabase reports whether a path of a backup is in the default tablespace or in one that a user has created.
func isOfDatabase(path string) bool {
	return strings.HasPrefix(path, "base/") || strings.HasPrefix(path, "pg_tblspc/")
}

// fetchLazily restores the files that belong to no database, and links the tablespaces to the mount. No placeholder
// exists for a file in the mount, so the server cannot read wrong data if that is lost.
func (o *opening) fetchLazily(ctx context.Context, dir string) error {
	options := o.restoreOptions(dir)
	options.Select = func(path string, _ int64) restore.Choice {
		if isOfDatabase(path) {
			return restore.Omit
		}
		return restore.Whole
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return o.mounted.Load(ctx, isOfDatabase) })
	group.Go(func() error { return restore.Fetch(ctx, options) })
	if err := group.Wait(); err != nil {
		return err
	}
	tablespaces, err := o.user.ReadDir(filepath.Join(dir, "pg_tblspc"))
	if err != nil {
		return err
	}
	names := []string{"base"}
	for _, tablespace := range tablespaces {
		names = append(names, filepath.Join("pg_tblspc", tablespace.Name()))
	}
	for _, name := range names {
		if err := o.dirs.link(name, filepath.Join(o.dirs.mountPoint(), name)); err != nil {
			return err
		}
	}
	return nil
}
