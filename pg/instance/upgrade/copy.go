package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// dataRelations selects the relations whose content pg_upgrade does not read: user relations other than sequences, and
// pg_largeobject with its index.
const dataRelations = `(oid >= 16384 AND relkind IN ('r', 'm', 't', 'i') OR oid IN (2613, 2683))`

// copySchema creates a schema-only copy of the running primary in the directory to. The tablespaces of the copy are
// placed next to that directory.
//
// A schema-only copy is a base backup in which the files of tables and indexes are empty sparse files, except for the
// metapages of B-trees. Unlike a dump, the copy takes no locks, and has exactly the catalogs that pg_upgrade will read,
// including statistics and the list of large objects. Recovery works despite the empty files, because the first change to
// a page during a backup is logged with a full-page image.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-LOWLEVEL-BASE-BACKUP.
func (h *Host) copySchema(ctx context.Context, connect Connector, to string) error {
	return inSession(ctx, connect, "", func(conn *pgx.Conn) error {
		tablespaces, err := datadir.TablespaceLinks(h.dir.User, h.dir.Path)
		if err != nil {
			return err
		}
		start, stop := "pg_backup_start('ram rehearsal', true)", "pg_backup_stop(false)"
		if h.dir.Major < 15 {
			start, stop = "pg_start_backup('ram rehearsal', true, false)", "pg_stop_backup(false, false)"
		}
		// The slot retains the WAL until the session ends.
		_, err = conn.Exec(ctx, "SELECT pg_create_physical_replication_slot('rehearsal_' || pg_backend_pid(), true, true)")
		if err != nil {
			return err
		}
		var first, last, label string
		if err := conn.QueryRow(ctx, "SELECT pg_walfile_name("+start+")").Scan(&first); err != nil {
			return err
		}
		c := copier{from: h.dir.Path, to: to, holes: map[string]bool{}, btrees: map[string]bool{}}
		if err := conn.QueryRow(ctx, "SELECT current_setting('block_size')::int8").Scan(&c.pageSize); err != nil {
			return err
		}
		err = inDatabases(ctx, connect, func(_ string, conn *pgx.Conn) error { return c.findHoles(ctx, conn) })
		if err != nil {
			return err
		}
		if err := h.dir.User.Do(func() error { return c.copyFiles(ctx, h.dir.Major) }); err != nil {
			return err
		}
		if err := conn.QueryRow(ctx, "SELECT pg_walfile_name(lsn), labelfile FROM "+stop).Scan(&last, &label); err != nil {
			return err
		}
		// Replaying CREATE TABLESPACE would make the copy use the files of the real tablespace.
		if now, err := datadir.TablespaceLinks(h.dir.User, h.dir.Path); err != nil || !maps.Equal(now, tablespaces) {
			return errors.Join(err, errors.New("a tablespace was created or dropped meanwhile: try again"))
		}
		return h.dir.User.Do(func() error {
			return errors.Join(c.copyWAL(first, last), os.WriteFile(filepath.Join(to, "backup_label"), []byte(label), 0o600))
		})
	})
}

// copier copies the files of a running server.
type copier struct {
	from, to string
	// holes has the relative paths of the relations that are not copied, without fork and segment.
	holes map[string]bool
	// btrees has the relative paths of the first files of B-trees.
	btrees map[string]bool
	// pageSize is the server's block_size.
	pageSize int64
}

func (c *copier) findHoles(ctx context.Context, conn *pgx.Conn) error {
	paths, err := column(ctx, conn, "SELECT coalesce(pg_relation_filepath(oid), '') FROM pg_class WHERE "+dataRelations)
	for _, path := range paths {
		c.holes[path] = true
	}
	if err != nil {
		return err
	}
	paths, err = column(ctx, conn, btreesQuery)
	for _, path := range paths {
		c.btrees[path] = true
	}
	return err
}

var (
	// copiedDirs are the directories whose content is copied, and emptyDirs those that are created empty.
	copiedDirs = []string{
		"base", "global", "pg_commit_ts", "pg_logical", "pg_multixact", tablespaceDir, "pg_twophase", "pg_xact",
	}
	emptyDirs = []string{
		"pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans",
		"pg_wal", "pg_wal/archive_status",
	}
	// temporaryFile matches the files of temporary tables and of queries, and the cache of relation descriptors.
	temporaryFile = regexp.MustCompile(`^(t\d+_\d+|pgsql_tmp|pg_internal\.init)`)
)

// copyFiles copies everything but the WAL. A file that disappears meanwhile is not an error, because the WAL records
// its removal.
func (c *copier) copyFiles(ctx context.Context, major int) error {
	for _, dir := range emptyDirs {
		if err := os.MkdirAll(filepath.Join(c.to, dir), 0o700); err != nil {
			return err
		}
	}
	// walk descends only into the entries that the function returns.
	err := walk(c.from, ".", major, func(dir string, entries []fs.DirEntry) ([]fs.DirEntry, error) {
		entries = only(entries, func(name string) bool {
			if temporaryFile.MatchString(name) {
				return false
			}
			isTopLevel := dir == "."
			return !isTopLevel || name == "PG_VERSION" || slices.Contains(copiedDirs, name)
		})
		for _, entry := range entries {
			if err := errors.Join(ctx.Err(), c.copyEntry(dir, entry)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
		return entries, ctx.Err()
	})
	if err != nil {
		return err
	}
	for range 10 { // the server may be writing the control file
		content, err := os.ReadFile(filepath.Join(c.from, controlFile))
		_, parseErr := pg.ParseControlData(content)
		isTorn := err == nil && errors.Is(parseErr, pg.ErrControlDamaged)
		if !isTorn {
			return errors.Join(err, os.WriteFile(filepath.Join(c.to, controlFile), content, 0o600))
		}
	}
	return fmt.Errorf("%s: %w", controlFile, pg.ErrControlDamaged)
}

// copyEntry copies one entry of the directory dir. A tablespace gets a new location beside the copy, and a relation in
// holes becomes a sparse file of the same size.
func (c *copier) copyEntry(dir string, entry fs.DirEntry) error {
	path := filepath.Join(dir, entry.Name())
	// relation is the file number without fork and segment. It is empty for an initialization fork and for other files.
	switch relation := linkedFork(entry.Name()); {
	case entry.IsDir():
		return os.Mkdir(filepath.Join(c.to, path), 0o700)
	case dir == tablespaceDir:
		location := c.to + "-tablespace-" + entry.Name()
		return errors.Join(os.Mkdir(location, 0o700), os.Symlink(location, filepath.Join(c.to, path)))
	case relation != "" && c.holes[filepath.Join(dir, relation)]:
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return c.create(path, func(file *os.File) error {
			if c.btrees[path] {
				if err := copyMetapage(file, filepath.Join(c.from, path), c.pageSize); err != nil {
					return err
				}
			}
			return file.Truncate(info.Size())
		})
	}
	return c.copyFile(path)
}

func (c *copier) copyFile(path string) error {
	source, err := os.Open(filepath.Join(c.from, path))
	if err != nil {
		return err
	}
	defer source.Close()
	return c.create(path, func(file *os.File) error {
		_, err := io.Copy(file, source)
		return err
	})
}

func (c *copier) create(path string, fill func(*os.File) error) error {
	file, err := os.OpenFile(filepath.Join(c.to, path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(fill(file), file.Close())
}

// copyWAL copies the segments from first to last, which are on one timeline, and the timeline history files.
func (c *copier) copyWAL(first, last string) error {
	entries, err := os.ReadDir(filepath.Join(c.from, "pg_wal"))
	for _, entry := range entries {
		name := entry.Name()
		inRange := len(name) == len(first) && first <= name && name <= last
		if inRange || strings.HasSuffix(name, ".history") {
			err = errors.Join(err, c.copyFile(filepath.Join("pg_wal", name)))
		}
	}
	return err
}
