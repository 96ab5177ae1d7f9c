package extract

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// table is a table of the recovered database. The fields are in the order of tablesQuery.
type table struct {
	// Root is the table whose copy receives this table's rows: either the table itself or an ancestor.
	Root, OID    uint32
	Schema, Name string
	// Kind is relkind: "r" for an ordinary, "p" for a partitioned and "f" for a foreign table, or "m" for a
	// materialized view.
	Kind                  string
	Unlogged, RowSecurity bool
	Partition             bool
	OwnerOID              uint32
	Owner                 string
}

func (t table) String() string { return pg.ObjectName{Schema: t.Schema, Table: t.Name}.String() }

func (t table) quoted() string { return pgx.Identifier{t.Schema, t.Name}.Sanitize() }

// tablesQuery lists table $2 of schema $1, followed by its partitions and children. If $2 is empty, the query lists all
// tables of the schema in that way, and a partition appears only below its topmost ancestor in the schema. If $1 is
// empty, the query covers all schemas. A materialized view is listed only if $2 names it.
const tablesQuery = `
WITH RECURSIVE tree(root, oid) AS (
    SELECT c.oid, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE (c.relkind IN ('r', 'p') OR c.relkind = 'm' AND $2 <> '')
      AND (n.nspname::text = $1 OR $1 = '' AND c.oid >= 16384) AND (c.relname::text = $2 OR $2 = ''
      AND NOT EXISTS (SELECT FROM pg_partition_ancestors(c.oid) a JOIN pg_class p ON p.oid = a.relid
                      WHERE p.oid <> c.oid AND p.relnamespace = c.relnamespace))
  UNION
    SELECT t.root, i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
SELECT t.root, c.oid, n.nspname, c.relname, c.relkind::text, c.relpersistence = 'u', c.relrowsecurity,
  c.relispartition, c.relowner, pg_get_userbyid(c.relowner)
FROM tree t JOIN pg_class c ON c.oid = t.oid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relpersistence <> 't'
ORDER BY t.root, c.oid <> t.root, c.oid`

// readTables finds the tables of the object. It returns ErrNoObject if the object does not exist.
func (e *extraction) readTables(ctx context.Context) (err error) {
	rows, _ := e.source.Query(ctx, tablesQuery, e.Object.Schema, e.Object.Table)
	e.tables, err = pgx.CollectRows(rows, pgx.RowToStructByPos[table])
	if err != nil {
		return fmt.Errorf("read the recovered catalog: %w", err)
	}
	switch {
	case len(e.tables) > 0 || e.Object.IsDatabase():
		return nil
	case e.Object.Table != "":
		return e.notATable(ctx)
	}
	// A schema without tables is valid, provided that it exists.
	_, err = e.schemaOwner(ctx)
	return err
}

// otherRelationQuery describes the relation $1.$2, as in "view s.v".
const otherRelationQuery = `SELECT o.type || ' ' || o.identity
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, pg_identify_object(c.tableoid, c.oid, 0) o
WHERE n.nspname::text = $1 AND c.relname::text = $2`

// notATable returns ErrNoObject for a name that did not refer to a table at the recovery target.
func (e *extraction) notATable(ctx context.Context) error {
	var other string
	if e.source.QueryRow(ctx, otherRelationQuery, e.Object.Schema, e.Object.Table).Scan(&other) != nil {
		return e.absent(e.Object)
	}
	return fmt.Errorf("%w: %s is not a table; to get its definition, extract its schema with --file", ErrNoObject, other)
}

// schemaOwner returns the owner of the object's schema, or ErrNoObject.
func (e *extraction) schemaOwner(ctx context.Context) (owner role, err error) {
	err = e.source.QueryRow(ctx, "SELECT nspowner, pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname::text = $1",
		e.Object.Schema).Scan(&owner.oid, &owner.name)
	if err == pgx.ErrNoRows {
		err = e.absent(e.Object)
	}
	return owner, err
}

func (e *extraction) tableOIDs() []uint32 {
	oids := make([]uint32, len(e.tables))
	for i, t := range e.tables {
		oids[i] = t.OID
	}
	return oids
}

// checkTables warns about tables whose rows will be missing from the result or merged into another table. It returns
// ErrNoObject if the object is a single unlogged table.
func (e *extraction) checkTables() error {
	if e.Object.Table != "" && len(e.tables) == 1 && e.tables[0].Unlogged {
		return fmt.Errorf("%w: %s is unlogged, so neither the backup nor the WAL has its rows", ErrNoObject, e.Object)
	}
	isDump := e.DumpFile != ""
	isSchema := e.Object.Table == "" && !e.Object.IsDatabase()
	var unlogged, foreign, elsewhere, children []string
	for _, t := range e.tables {
		isInheritanceChild := t.OID != t.Root && !t.Partition
		switch {
		case t.Unlogged && t.Kind == "r":
			unlogged = append(unlogged, t.String())
		case t.Kind == "f":
			foreign = append(foreign, t.String())
		// pg_dump --schema does not follow inheritance into other schemas.
		case isDump && isSchema && t.Schema != e.Object.Schema:
			elsewhere = append(elsewhere, t.String())
		// A table or schema is loaded by copying the rows of all descendants into the copy of their Root.
		case !isDump && !e.Object.IsDatabase() && isInheritanceChild:
			children = append(children, t.String())
		}
	}
	e.warn("no backup has the rows of unlogged tables", unlogged)
	e.warn("no backup has the rows of foreign partitions", foreign)
	e.warn("the dump lacks partitions and children in other schemas", elsewhere)
	e.warn("the copy of a parent also has the rows of its inheritance children, without their own columns", children)
	return nil
}

// maxNamed limits the number of objects that a warning names, because warnings are stored in the cluster state.
const maxNamed = 5

// warn adds a warning about some objects, unless there are none.
func (e *extraction) warn(text string, objects []string) {
	slices.Sort(objects)
	if objects = slices.Compact(objects); len(objects) > maxNamed {
		objects = append(objects[:maxNamed], fmt.Sprintf("and %d more", len(objects)-maxNamed))
	}
	if len(objects) > 0 {
		e.result.Warnings = append(e.result.Warnings, text+": "+strings.Join(objects, ", "))
	}
}

// column is a column of a recovered table. Type is in SQL syntax.
type column struct {
	Name, Type string
	// Labels are the values of an enum or of the elements of an array of enums. They are nil for other types.
	Labels []string
}

// enumLabels is an SQL expression for column.Labels of the pg_type row t.
const enumLabels = `(SELECT array_agg(enumlabel::text) FROM pg_enum WHERE enumtypid IN (t.oid, t.typelem))`

// columnsQuery lists the stored columns of table $1, with the base types of domains.
const columnsQuery = `
SELECT a.attname, format_type(t.oid, b.typmod), ` + enumLabels + `
FROM pg_attribute a, LATERAL (
  WITH RECURSIVE base(oid, typmod, depth) AS (
      SELECT a.atttypid, a.atttypmod, 0
    UNION ALL
      SELECT t.typbasetype, t.typtypmod, depth + 1 FROM base JOIN pg_type t USING (oid) WHERE t.typtype = 'd')
  SELECT oid, typmod FROM base ORDER BY depth DESC LIMIT 1) b JOIN pg_type t USING (oid)
WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> 'v'
ORDER BY a.attnum`

func (e *extraction) columns(ctx context.Context, t table) ([]column, error) {
	rows, _ := e.source.Query(ctx, columnsQuery, t.OID)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[column])
}

// fitsEnum reports whether a type with the given labels, which are nil unless it is an enum, accepts the same values as
// the column's type did.
func (c column) fitsEnum(labels []string) bool {
	isMissing := func(label string) bool { return !slices.Contains(labels, label) }
	return (c.Labels == nil) == (labels == nil) && !slices.ContainsFunc(c.Labels, isMissing)
}
