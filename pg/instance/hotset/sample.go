package hotset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

const (
	// neighborhood is the number of adjacent blocks that one shared buffer stands for; see Dir.Sample.
	neighborhood = 128
	// maxBitmapBytes limits the memory of a Set. It is enough for hot blocks that are scattered over 1 TB.
	maxBitmapBytes = 32 << 20

	// The OIDs of pg_default and pg_global.
	defaultTablespace = 1663
	globalTablespace  = 1664
)

// layoutQuery treats pg_buffercache as unavailable if an ordinary role owns its schema. That role could replace the view
// with one that runs its code as a superuser.
const layoutQuery = `
SELECT database_block_size, blocks_per_segment,
  format('PG_%s_%s', current_setting('server_version_num')::int / 10000, catalog_version_no),
  (SELECT setting::int FROM pg_settings WHERE name = 'shared_buffers'),
  EXISTS (SELECT FROM pg_available_extensions() WHERE name = 'pg_buffercache') AND NOT EXISTS (
    SELECT FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace, pg_roles r
    WHERE extname = 'pg_buffercache' AND NOT rolsuper AND rolname <> 'pg_database_owner'
      AND pg_has_role(r.oid, nspowner, 'MEMBER'))
FROM pg_control_init(), pg_control_system()`

// createBufferCache installs pg_buffercache unless the database has it. Its transaction is always rolled back, so no
// other session, dump or pg_upgrade ever sees it. session_replication_role keeps event triggers from firing, and
// work_mem keeps the view's rows, about 1 % of the size of shared buffers, out of a temporary file.
//
// See https://www.postgresql.org/docs/current/pgbuffercache.html.
const createBufferCache = `
SET LOCAL session_replication_role = replica;
SET LOCAL work_mem = '1GB';
CREATE SCHEMA ram_buffer_sample;
CREATE EXTENSION IF NOT EXISTS pg_buffercache SCHEMA ram_buffer_sample`

// schemaQuery returns the quoted name of the schema, which is the argument of buffersQuery.
const schemaQuery = "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'pg_buffercache'"

const buffersQuery = `
SELECT reltablespace, reldatabase, relfilenode, relforknumber, relblocknumber FROM %s.pg_buffercache
WHERE relforknumber <= 2`

// forkSuffixes is indexed by the fork number.
var forkSuffixes = [...]string{"", "_fsm", "_vm"}

// layout is the result of layoutQuery.
type layout struct {
	blockSize, segmentBlocks int
	versionDir               string // the server's subdirectory in each tablespace
	buffers                  int
	hasBufferCache           bool
}

// Sample returns the hot blocks of the primary that runs on the directory. conn is a superuser session outside a
// transaction. It returns an error if a query fails or a file cannot be examined.
//
// The blocks in shared buffers are hot. The page cache is a poor measure by itself: it has whatever a backup or a bulk
// load has touched, and loses the blocks that never leave shared buffers. If those are full, however, they are only a
// sample of the hot blocks, so their neighbors in the page cache count too. Without pg_buffercache, which some
// distributions package separately, everything in the page cache counts.
func (d Dir) Sample(ctx context.Context, conn *pgx.Conn) (Set, error) {
	var l layout
	err := conn.QueryRow(ctx, layoutQuery).Scan(&l.blockSize, &l.segmentBlocks, &l.versionDir, &l.buffers, &l.hasBufferCache)
	if err != nil {
		return Set{}, fmt.Errorf("read the storage layout: %w", err)
	}
	set := Set{BlockSize: pg.Bytes(l.blockSize)}
	if l.hasBufferCache {
		set.Files, err = bufferedFiles(ctx, conn, l)
	} else {
		set.Files, err = d.relationFiles(l)
	}
	if err != nil {
		return Set{}, fmt.Errorf("list the blocks in memory: %w", err)
	}
	// Dropped relations leave some buffers unused, even under pressure.
	buffersFull := set.Size() >= pg.Bytes(l.buffers)*set.BlockSize*95/100
	if buffersFull || !l.hasBufferCache {
		if err := d.addCached(ctx, set); err != nil {
			return Set{}, err
		}
	}
	set.Files = rank(set.Files)
	return set, nil
}

// segment identifies a relation file.
type segment struct {
	tablespace, database, node uint32
	fork                       int16
	number                     int64
}

func (s segment) path(l layout) string {
	name := fmt.Sprintf("%d%s", s.node, forkSuffixes[s.fork])
	if s.number > 0 {
		name = fmt.Sprintf("%s.%d", name, s.number)
	}
	switch s.tablespace {
	case globalTablespace:
		return "global/" + name
	case defaultTablespace:
		return fmt.Sprintf("base/%d/%s", s.database, name)
	}
	return fmt.Sprintf("pg_tblspc/%d/%s/%d/%s", s.tablespace, l.versionDir, s.database, name)
}

// bufferedFiles returns the contents of shared buffers.
func bufferedFiles(ctx context.Context, conn *pgx.Conn, l layout) ([]File, error) {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer tx.Rollback(ctx)
	if _, err := tx.Exec(ctx, createBufferCache); err != nil {
		return nil, err
	}
	var schema string
	if err := tx.QueryRow(ctx, schemaQuery).Scan(&schema); err != nil {
		return nil, err
	}
	var (
		files []File
		s     segment
		block int64
	)
	indexes := map[segment]int{}
	rows, _ := tx.Query(ctx, fmt.Sprintf(buffersQuery, schema))
	_, err = pgx.ForEachRow(rows, []any{&s.tablespace, &s.database, &s.node, &s.fork, &block}, func() error {
		s.number = block / int64(l.segmentBlocks)
		i, known := indexes[s]
		if !known {
			i = len(files)
			indexes[s] = i
			files = append(files, File{Path: s.path(l)})
		}
		files[i].Buffered.add(int(block % int64(l.segmentBlocks)))
		return nil
	})
	return files, err
}

// relationFiles returns all relation files, without blocks.
func (d Dir) relationFiles(l layout) ([]File, error) {
	var files []File
	for dirs := []string{"global", "base", "pg_tblspc"}; len(dirs) > 0; dirs = dirs[1:] {
		entries, err := d.User.WithoutRoot().ReadDir(filepath.Join(d.Path, dirs[0]))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a database may just have been dropped
			return nil, err
		}
		for _, entry := range entries {
			path := filepath.Join(dirs[0], entry.Name())
			switch {
			case dirs[0] == "pg_tblspc":
				dirs = append(dirs, filepath.Join(path, l.versionDir))
			case entry.IsDir():
				dirs = append(dirs, path)
			case relationPath.MatchString(path):
				files = append(files, File{Path: path})
			}
		}
	}
	return files, nil
}

// addCached sets File.Cached to the cached neighbors of the buffered blocks, or to all cached blocks if the buffered
// ones are unknown.
func (d Dir) addCached(ctx context.Context, set Set) error {
	for i := range set.Files {
		f := &set.Files[i]
		cached, _, err := d.resident(f.Path, set.BlockSize)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		var inUse Bitmap
		for block := range f.Buffered.all() {
			inUse.add(block / neighborhood)
		}
		for block := range cached.without(f.Buffered).all() {
			if f.Buffered == nil || inUse.has(block/neighborhood) {
				f.Cached.add(block)
			}
		}
	}
	return nil
}

// rank sorts files by the share of buffered blocks up to their last hot block, which puts indexes and small tables first.
// It omits files without hot blocks, and those beyond maxBitmapBytes.
func rank(files []File) []File {
	files = slices.DeleteFunc(files, func(f File) bool { return f.Buffered == nil && f.Cached == nil })
	density := map[string]float64{}
	for _, f := range files {
		density[f.Path] = float64(f.Buffered.count()) / float64(max(len(f.Buffered), len(f.Cached)))
	}
	slices.SortFunc(files, func(a, b File) int {
		return cmp.Or(cmp.Compare(density[b.Path], density[a.Path]), cmp.Compare(a.Path, b.Path))
	})
	used := 0
	for i, f := range files {
		used += len(f.Buffered) + len(f.Cached)
		if used > maxBitmapBytes {
			return slices.Clone(files[:i])
		}
	}
	return files
}
