package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/instance"
)

const (
	// maxDetailed limits the databases whose tables one measurement lists.
	maxDetailed = 10
	// maxCandidates is the number of a database's largest relations, including indexes, whose tables are ranked.
	maxCandidates = 2000
	// minCatalogSize is the size in bytes from which a system catalog is listed.
	minCatalogSize = 16 << 20
	// queryTimeout is the time of a measurement for its queries, in addition to Reader.scanTimeout.
	queryTimeout = 5 * time.Second
	// A measurement is reused for reuseFactor times the duration of its listing, so that repeated requests use little of
	// one processor. The queries do not count: a result that lacks tables because of a lock must not outlast the lock.
	reuseFactor = 10
	// defaultTablespace is the OID of pg_default, whose directory is base.
	defaultTablespace = 1663
	// firstUserNode is the least file node of a relation that initdb has not created.
	firstUserNode = 16384

	// A session in a template would make CREATE DATABASE wait.
	databasesQuery = `
SELECT oid, datname, datallowconn AND NOT datistemplate, current_setting('server_version_num')::int / 10000
FROM pg_database WHERE $1 IN ('', datname::text)`

	// tablesQuery returns all relations of the tables that own the file nodes $2 in the tablespaces $1. Unlike the size
	// functions, pg_filenode_relation and pg_relation_filenode neither open nor lock a relation.
	tablesQuery = `
WITH large AS MATERIALIZED (
  SELECT pg_filenode_relation(tablespace, node)::oid AS oid FROM unnest($1::oid[], $2::oid[]) files (tablespace, node)
), heaps AS MATERIALIZED (
  SELECT coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = large.oid), oid) AS oid FROM large
), tables AS MATERIALIZED (
  SELECT DISTINCT coalesce(owner.oid, heaps.oid) AS oid FROM heaps LEFT JOIN pg_class owner ON owner.reltoastrelid = heaps.oid
)
SELECT t.oid, n.nspname, t.relname, parts.is_index, coalesce(pg_relation_filenode(parts.oid), 0),
  coalesce((SELECT nullif(reltablespace, 0) FROM pg_class WHERE oid = parts.oid),
           (SELECT dattablespace FROM pg_database WHERE datname = current_database()))
FROM tables JOIN pg_class t USING (oid) JOIN pg_namespace n ON n.oid = t.relnamespace,
LATERAL (
  SELECT t.oid, false UNION ALL
  SELECT t.reltoastrelid, false WHERE t.reltoastrelid <> 0 UNION ALL
  SELECT indexrelid, false FROM pg_index WHERE indrelid = t.reltoastrelid UNION ALL
  SELECT indexrelid, true FROM pg_index WHERE indrelid = t.oid
) parts (oid, is_index)
WHERE t.relkind IN ('r', 'm')`
)

// measurement is the result for one api.SizesRequest.Database, with up to api.MaxListed tables in each database.
type measurement struct {
	database string
	sizes    api.Sizes
	expires  time.Time
}

// fileNode identifies the files of a relation within a database.
type fileNode struct{ tablespace, node uint32 }

// database is a database during a measurement.
type database struct {
	api.DatabaseSize
	oid         uint32
	connectable bool
	// relations has the size of all forks and segments of each relation.
	relations map[fileNode]int64
	// listed is set when all its files have been added.
	listed bool
}

// Sizes returns the sizes of the databases and of their largest tables. The result has no database if the requested one
// does not exist. It returns an error if the server cannot be queried, or if ctx ends first.
//
// It reads the sizes of the files, as pg_database_size does, and then looks up only the largest in the catalogs.
// pg_total_relation_size would wait for every table that is locked exclusively, and load each into the memory of the
// session. The estimates in pg_class would miss a table that has grown since its last VACUUM or ANALYZE.
func (r *Reader) Sizes(ctx context.Context, inst *instance.Instance, request api.SizesRequest) (api.Sizes, error) {
	arrived := time.Now()
	var sizes api.Sizes
	err := r.sizes.run(ctx, func() error {
		if r.measured.database == request.Database && arrived.Before(r.measured.expires) {
			sizes = r.measured.sizes
			return nil
		}
		// The requests that wait for the gate can use the result, even if this one is canceled.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.scanTimeout+queryTimeout)
		defer cancel()
		measured, listing, err := r.measure(ctx, inst, request.Database)
		if err != nil {
			return err
		}
		r.measured = measurement{request.Database, measured, time.Now().Add(reuseFactor * listing)}
		sizes = measured
		return nil
	})
	if err != nil {
		return api.Sizes{}, err
	}
	sizes.Databases = slices.Clone(sizes.Databases)
	for i, d := range sizes.Databases {
		sizes.Databases[i].Tables = d.Tables[:min(len(d.Tables), request.Limit)]
	}
	return sizes, nil
}

// measure measures one database, or all if only is empty. It also returns the duration of the listing of the files.
func (r *Reader) measure(ctx context.Context, inst *instance.Instance, only string) (api.Sizes, time.Duration, error) {
	sizes := api.Sizes{At: time.Now().UTC(), Databases: []api.DatabaseSize{}}
	databases, major, err := r.listDatabases(ctx, inst, only)
	if err != nil {
		return api.Sizes{}, 0, err
	}
	began := time.Now()
	scanCtx, cancel := context.WithTimeout(ctx, r.scanTimeout)
	defer cancel()
	err = inst.SystemUser().Do(func() error { return scan(scanCtx, inst.DataDir(), major, databases) })
	listing := time.Since(began)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the listing of the files timed out after %s", r.scanTimeout)
	}
	if err != nil {
		sizes.Partial = "the sizes are lower bounds, and tables may be missing: " + err.Error()
	}
	slices.SortFunc(databases, func(a, b *database) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	for _, d := range databases {
		sizes.Bytes += d.Bytes
	}
	for rank, d := range databases {
		d.Share = shareOf(d.Bytes, sizes.Bytes)
		if err := r.addTables(ctx, inst, d, rank); err != nil {
			d.Note = "its tables were not read: " + err.Error()
		}
		sizes.Databases = append(sizes.Databases, d.DatabaseSize)
	}
	return sizes, listing, nil
}

// listDatabases also returns the server's major version.
func (r *Reader) listDatabases(
	ctx context.Context, inst *instance.Instance, only string,
) (list []*database, major int, err error) {
	err = r.withSession(ctx, inst, "", func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, databasesQuery, only)
		list, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (*database, error) {
			d := &database{relations: map[fileNode]int64{}}
			d.Tables = []api.TableSize{}
			return d, row.Scan(&d.oid, &d.Name, &d.connectable, &major)
		})
		return err
	})
	return list, major, err
}

// scan adds the files of the databases in all tablespaces. After an error, the sizes are incomplete.
//
// See https://www.postgresql.org/docs/current/storage-file-layout.html.
func scan(ctx context.Context, dataDir string, major int, databases []*database) error {
	tablespaces, err := tablespaceDirs(dataDir, major)
	if err != nil {
		return err
	}
	for _, d := range databases {
		for tablespace, dir := range tablespaces {
			// A database has a directory only in the tablespaces that it uses.
			err := d.addDirectory(ctx, tablespace, filepath.Join(dir, fmt.Sprint(d.oid)))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		d.listed = true
	}
	return nil
}

// tablespaceDirs returns the directory that holds the databases of each tablespace, by OID.
func tablespaceDirs(dataDir string, major int) (map[uint32]string, error) {
	dirs := map[uint32]string{defaultTablespace: filepath.Join(dataDir, "base")}
	links, err := os.ReadDir(filepath.Join(dataDir, "pg_tblspc"))
	if err != nil {
		return nil, err
	}
	for _, link := range links {
		oid, err := strconv.ParseUint(link.Name(), 10, 32)
		if err != nil {
			continue // not a tablespace
		}
		location := filepath.Join(dataDir, "pg_tblspc", link.Name())
		versions, err := os.ReadDir(location)
		if err != nil {
			return nil, err
		}
		for _, version := range versions {
			// After an upgrade, the location also has the directory of the old version.
			if strings.HasPrefix(version.Name(), fmt.Sprintf("PG_%d_", major)) {
				dirs[uint32(oid)] = filepath.Join(location, version.Name())
			}
		}
	}
	return dirs, nil
}

// addDirectory adds the files of the database in one tablespace.
func (d *database) addDirectory(ctx context.Context, tablespace uint32, path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	for ctx.Err() == nil {
		// Readdir omits the files that are deleted meanwhile.
		files, err := dir.Readdir(1024)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, file := range files {
			d.addFile(tablespace, file.Name(), file.Size())
		}
	}
	return ctx.Err()
}

// addFile adds a file, such as 16384, 16384.1 or 16384_fsm. One with another name counts only for the database.
func (d *database) addFile(tablespace uint32, name string, size int64) {
	d.Bytes += size
	name, _, _ = strings.Cut(name, ".")
	name, _, _ = strings.Cut(name, "_")
	if node, err := strconv.ParseUint(name, 10, 32); err == nil && size > 0 {
		d.relations[fileNode{tablespace, uint32(node)}] += size
	}
}

// hasUserData reports whether a relation has data that initdb has not created.
func (d *database) hasUserData() bool {
	for f := range d.relations {
		if f.node >= firstUserNode {
			return true
		}
	}
	return false
}

// addTables sets d.Tables, or returns the reason why it does not. rank is zero for the largest database.
func (r *Reader) addTables(ctx context.Context, inst *instance.Instance, d *database, rank int) error {
	if !d.listed && !d.hasUserData() {
		return errors.New("the listing of its files is incomplete")
	}
	if !d.connectable && !d.hasUserData() {
		return nil // like template0 and template1, it has only its catalogs
	}
	if !d.connectable {
		return errors.New("it is a template, or accepts no connections")
	}
	if rank >= maxDetailed {
		return fmt.Errorf("it is not among the %d largest databases; select it by name", maxDetailed)
	}
	var tables map[uint32]api.TableSize
	err := r.withSession(ctx, inst, d.Name, func(conn *pgx.Conn) (err error) {
		tables, err = d.readTables(ctx, conn)
		return err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("the request timed out")
	}
	if err != nil {
		return err
	}
	for _, t := range tables {
		isCatalog := t.Schema == "pg_catalog" || t.Schema == "information_schema"
		if isCatalog && t.Bytes < minCatalogSize {
			continue
		}
		t.Share = shareOf(t.Bytes, d.Bytes)
		d.Tables = append(d.Tables, t)
	}
	slices.SortFunc(d.Tables, func(a, b api.TableSize) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.Name, b.Name))
	})
	d.Tables = slices.Clone(d.Tables[:min(len(d.Tables), api.MaxListed)])
	return nil
}

// readTables returns the tables that own the largest relations, by OID.
func (d *database) readTables(ctx context.Context, conn *pgx.Conn) (map[uint32]api.TableSize, error) {
	largest := slices.SortedFunc(maps.Keys(d.relations), func(a, b fileNode) int {
		return cmp.Compare(d.relations[b], d.relations[a])
	})
	var tablespaces, nodes []uint32
	for _, f := range largest[:min(len(largest), maxCandidates)] {
		tablespaces = append(tablespaces, f.tablespace)
		nodes = append(nodes, f.node)
	}
	tables := map[uint32]api.TableSize{}
	var oid uint32
	var schema, name string
	var isIndex bool
	var part fileNode
	rows, _ := conn.Query(ctx, tablesQuery, tablespaces, nodes)
	_, err := pgx.ForEachRow(rows, []any{&oid, &schema, &name, &isIndex, &part.node, &part.tablespace}, func() error {
		t := tables[oid]
		t.Schema = schema
		t.Name = name
		t.Bytes += d.relations[part]
		if isIndex {
			t.IndexBytes += d.relations[part]
		}
		t.TableBytes = t.Bytes - t.IndexBytes
		tables[oid] = t
		return nil
	})
	return tables, err
}
