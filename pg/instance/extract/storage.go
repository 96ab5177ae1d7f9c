package extract

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// storageQuery finds those of the tables $1 whose rows may not be in their own files. It returns the reason, and
// whether a dump of the whole database has the rows.
//
//   - Citus makes a distributed table depend on the extension. The rows are in shards, possibly on other servers.
//   - An access method other than heap may keep data or metadata in other relations.
//   - TimescaleDB moves the rows of a chunk, which inherits from its hypertable, to an unrelated table when it
//     compresses them. Only its own catalog, which differs between versions, connects the two.
const storageQuery = `
SELECT format('table %s %s', c.oid::regclass, s.reason), s.in_database
FROM pg_class c, LATERAL (
    SELECT format('is managed by extension %I', e.extname), false
    FROM pg_depend d JOIN pg_extension e ON (d.refclassid, d.refobjid) = (e.tableoid, e.oid)
    WHERE (d.classid, d.objid, d.deptype) = (c.tableoid, c.oid, 'n')
  UNION ALL
    SELECT format('uses the access method %I', amname), true
    FROM pg_am WHERE oid = c.relam AND amhandler <> 'heap_tableam_handler'::regproc
  UNION ALL
    SELECT 'may have rows that TimescaleDB has compressed', true
    WHERE EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhparent, inhrelid)) AND c.relkind = 'r' AND NOT c.relispartition
      AND EXISTS (SELECT FROM pg_attribute WHERE atttypid = to_regtype('_timescaledb_internal.compressed_data'))
  ) s(reason, in_database)
WHERE c.oid = ANY ($1) ORDER BY 2, c.oid`

// memberQuery names the first of the tables $1 whose rows pg_dump omits, because the table belongs to an extension
// and is not one of its configuration tables.
const memberQuery = `
SELECT format('table %s of extension %I', d.objid::regclass, e.extname)
FROM pg_depend d JOIN pg_extension e ON (d.refclassid, d.refobjid) = (e.tableoid, e.oid)
WHERE d.classid = 'pg_class'::regclass AND d.objid = ANY ($1) AND d.deptype = 'e'
  AND d.objid <> ALL (coalesce(e.extconfig, '{}')) ORDER BY d.objid LIMIT 1`

// largeObjectsQuery lists the columns of the tables $1 that may refer to large objects.
const largeObjectsQuery = `
SELECT c.relname || '.' || a.attname
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid JOIN pg_type t ON t.oid = a.atttypid
WHERE c.oid = ANY ($1) AND a.attnum > 0 AND 'oid'::regtype IN (t.oid, t.typbasetype, t.typelem)
  AND EXISTS (SELECT FROM pg_largeobject_metadata)`

// checkStorage returns an error if the result could lack rows, although the server that wrote the backup showed them.
// It warns about large objects that the rows of a table or schema refer to.
func (e *extraction) checkStorage(ctx context.Context) error {
	var reason string
	var inDatabase bool
	switch err := e.source.QueryRow(ctx, storageQuery, e.tableOIDs()).Scan(&reason, &inDatabase); {
	case err == pgx.ErrNoRows:
	case err != nil:
		return fmt.Errorf("read the recovered catalog: %w", err)
	case !inDatabase:
		return fmt.Errorf("%s, so its rows may be on other servers; restore the backup as a new cluster instead", reason)
	case !e.Object.IsDatabase():
		return fmt.Errorf("%s, so its own files may not have all rows; extract the whole database instead", reason)
	}
	if e.Object.IsDatabase() {
		return nil
	}
	// pg_dump --table omits the rows of some relations without an error. A load copies them.
	if e.DumpFile != "" && e.Object.Table != "" {
		for _, t := range e.tables {
			if t.Kind == "m" {
				return fmt.Errorf("pg_dump omits the rows of materialized view %s; omit --file to load them instead", e.Object.Table)
			}
		}
		members, err := e.list(ctx, memberQuery, e.tableOIDs())
		if err != nil {
			return err
		}
		if len(members) > 0 {
			return fmt.Errorf("pg_dump omits %s; omit --file to load its rows instead", members[0])
		}
	}
	columns, err := e.list(ctx, largeObjectsQuery, e.tableOIDs())
	e.warn("columns may refer to large objects, which only an extraction of the whole database recovers", columns)
	return err
}

// list returns the only column of a query on the recovered database.
func (e *extraction) list(ctx context.Context, query string, args ...any) ([]string, error) {
	rows, _ := e.source.Query(ctx, query, args...)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("query the recovered server: %w", err)
	}
	return values, nil
}
