package derived

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// object is one thing that depends on the results of functions, as one server's catalog describes it.
type object struct {
	Kind pg.SuspectKind
	// Table and Name are as in pg.Suspect. Alias is the quoted name of the table without its schema.
	Table, Name, Alias string
	TableOID           uint32
	// Owner is the quoted name of the table's owner.
	Owner string
	// OID is that of the index, the column's default, the constraint or the partition. File is an index's relfilenode.
	OID, File uint32
	// Columns are the quoted names of the columns that the expression needs. Types has the type of each, with its
	// COLLATE clause.
	Columns, Types []string
}

func (o object) key() [3]string { return [3]string{string(o.Kind), o.Table, o.Name} }

// suspect returns the object with a verdict, but without its database.
func (o object) suspect(verdict pg.Verdict, detail string) pg.Suspect {
	s := pg.Suspect{Kind: o.Kind, Verdict: verdict, Table: o.Table, Name: o.Name, TableOID: o.TableOID, Detail: detail}
	if o.Kind == pg.SuspectIndex {
		s.IndexOID = o.OID
		s.IndexFile = o.File
	}
	isInput := func(column string) bool { return column != o.Name }
	if i := slices.IndexFunc(o.Columns, isInput); o.Kind == pg.SuspectGenerated && i >= 0 {
		s.Input = o.Columns[i]
	}
	return s
}

// trigramClasses selects the operator classes of pg_trgm, which store the results of its function show_trgm.
const trigramClasses = `SELECT oid, opcnamespace FROM pg_opclass WHERE opcname IN ('gin_trgm_ops', 'gist_trgm_ops')`

// typeMembers is a subquery that pairs each domain, array, range and composite type with the types of which it consists.
const typeMembers = `(SELECT oid, greatest(typbasetype, typelem) FROM pg_type WHERE typbasetype <> 0 OR typelem <> 0
  UNION ALL SELECT rngtypid, rngsubtype FROM pg_range
  UNION ALL SELECT reltype, atttypid FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
  WHERE attrelid >= 16384 AND attnum > 0 AND reltype <> 0) members(whole, member)`

// objectsQuery lists the objects of the table $1, or of all tables if that is zero, with the smallest tables first. It
// opens no table, so it waits for no lock and runs no function of a user. The column number 0 stands for the whole row.
const objectsQuery = `
WITH RECURSIVE contained(type, part) AS (
  SELECT oid, oid FROM pg_type t
  WHERE oid IN ('tsvector'::regtype, 'tsquery'::regtype)
    OR oid >= 16384 AND oid IN (SELECT contypid FROM pg_constraint WHERE contype = 'c')
  UNION SELECT whole, part FROM contained JOIN ` + typeMembers + ` ON member = type
), ancestors(partition, parent) AS (
  SELECT inhrelid, inhparent FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid WHERE relispartition AND relkind = 'r'
  UNION ALL SELECT partition, inhparent FROM ancestors JOIN pg_inherits ON inhrelid = parent
), objects(kind, relation, name, id, file, source, numbers, tree) AS (
  SELECT 'index', indrelid, indexrelid::regclass::text, indexrelid, relfilenode, indrelid,
    array_remove(indkey::int2[], 0::int2), concat(indexprs, indpred)
  FROM pg_index JOIN pg_class c ON c.oid = indexrelid
  WHERE indisvalid AND (indexprs IS NOT NULL OR indpred IS NOT NULL
    OR indclass::oid[] && ARRAY(SELECT oid FROM (` + trigramClasses + `) classes))
  UNION ALL SELECT 'generated column', adrelid, quote_ident(attname), d.oid, 0, adrelid, ARRAY[adnum], adbin::text
  FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated = 's'
  UNION ALL SELECT 'check constraint', conrelid, quote_ident(conname), oid, 0, conrelid, '{}', conbin::text
  FROM pg_constraint WHERE contype = 'c'
  UNION ALL SELECT DISTINCT CASE WHEN part >= 16384 THEN 'domain column' ELSE 'text search column' END,
    attrelid, quote_ident(attname), 0, 0, attrelid, ARRAY[attnum], ''
  FROM pg_attribute JOIN contained ON type = atttypid WHERE part >= 16384 OR attgenerated = ''
  UNION ALL SELECT 'partition', partition, '', partition, 0, parent, array_remove(partattrs::int2[], 0::int2), concat(partexprs)
  FROM ancestors JOIN pg_partitioned_table ON partrelid = parent
  WHERE partition IN (SELECT partition FROM ancestors JOIN pg_partitioned_table ON partrelid = parent
    WHERE partexprs IS NOT NULL OR partstrat = 'r' AND 0 <> ANY (partcollation::oid[]))
), inputs AS (
  SELECT DISTINCT kind, relation, name, id, file, attname FROM objects
  CROSS JOIN LATERAL (SELECT numbers || ARRAY(SELECT m[1]::int2 FROM regexp_matches(tree, ':varattno (\d+)', 'g') m)) v(used)
  LEFT JOIN pg_attribute ON attrelid = source AND attnum > 0 AND NOT attisdropped AND used && ARRAY[0::int2, attnum]
  WHERE relation >= 16384 AND $1::oid IN (0, relation)
)
SELECT kind, c.oid::regclass::text, name, quote_ident(relname), c.oid, quote_ident(pg_get_userbyid(relowner)), id, file,
  array_remove(array_agg(quote_ident(a.attname) ORDER BY attnum), NULL),
  array_remove(array_agg(format_type(atttypid, atttypmod)
    || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, '') ORDER BY attnum), NULL)
FROM inputs JOIN pg_class c ON c.oid = relation
LEFT JOIN pg_attribute a ON (a.attrelid, a.attname) = (relation, inputs.attname)
WHERE relpersistence <> 't'
  AND CASE kind WHEN 'text search column' THEN relkind IN ('r', 'm', 'p') AND NOT relispartition ELSE relkind IN ('r', 'm') END
GROUP BY kind, c.oid, name, id, file ORDER BY relpages, 2, 1, 3`

// listObjects returns the objects of a table, or of all tables if its OID is zero. Those of one table are adjacent.
func listObjects(ctx context.Context, conn *pgx.Conn, table uint32) ([]object, error) {
	rows, _ := conn.Query(ctx, objectsQuery, unprepared, table) // CollectRows returns the error
	objects, err := pgx.CollectRows(rows, pgx.RowToStructByPos[object])
	if err != nil {
		return nil, fmt.Errorf("list the objects that depend on functions: %w", err)
	}
	return objects, nil
}

// A probe is an expression that has one result for each row. That of an index is a digest of the row's entry. The
// others are true if the row agrees with the object.
//
// probeQueries return the probe of the object with the OID %d, in an array. Values are compared in their text form,
// because not every type has an equality operator. ROW distinguishes null from the empty string.
var probeQueries = map[pg.SuspectKind]string{
	pg.SuspectIndex: `SELECT ARRAY[format('CASE WHEN %%s THEN sha256(textsend(ROW(%%s)::text)) END',
		coalesce(pg_get_expr(indpred, indrelid), 'true'),
		(SELECT string_agg(format('%%s(%%s)', opcnamespace::regnamespace || '.show_trgm', pg_get_indexdef(indexrelid, n, false)),
			', ' ORDER BY n)
		FROM generate_series(1, indnkeyatts) n LEFT JOIN (` + trigramClasses + `) classes ON oid = indclass[n - 1]
		WHERE indkey[n - 1] = 0 OR oid IS NOT NULL))]
		FROM pg_index WHERE indexrelid = %d`,
	pg.SuspectGenerated: `SELECT ARRAY[format('ROW((%%s)::%%s)::text = ROW(%%I)::text COLLATE "C"',
		pg_get_expr(adbin, adrelid), format_type(atttypid, atttypmod), attname)]
		FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE d.oid = %d`,
	pg.SuspectCheck: `SELECT ARRAY[format('(%%s) IS NOT FALSE', pg_get_expr(conbin, conrelid))]
		FROM pg_constraint WHERE oid = %d`,
	pg.SuspectPartition: `SELECT ARRAY[format('(%%s) IS NOT FALSE', coalesce(pg_get_partition_constraintdef(%d), 'true'))]`,
}

// probeQuery returns the query that evaluates the object's probe for a batch. $1 is the batch: an array whose first
// element has the positions of the rows, and whose others have the values of Columns in their text form.
func (o object) probeQuery(ctx context.Context, box *sandbox) (string, error) {
	probe, err := o.probe(ctx, box)
	if err != nil {
		return "", err
	}
	arrays, names := []string{"$1[1:1]"}, []string{"tid"}
	var columns []string
	for i, column := range o.Columns {
		arrays = append(arrays, fmt.Sprintf("$1[%d:%[1]d]", i+2))
		names = append(names, fmt.Sprint("v", i))
		columns = append(columns, fmt.Sprintf("v%d::%s AS %s", i, o.Types[i], column))
	}
	// A reference to the whole row needs exactly the columns of the table, so the row's number stays outside.
	return fmt.Sprintf(`SELECT array_agg((SELECT coalesce((%s)::text, '') FROM (SELECT %s OFFSET 0) %s) ORDER BY n)
		FROM unnest(%s) WITH ORDINALITY "ram batch"(%s, n)`,
		probe, strings.Join(columns, ", "), o.Alias, strings.Join(arrays, ", "), strings.Join(names, ", ")), nil
}

func (o object) probe(ctx context.Context, box *sandbox) (string, error) {
	if o.Kind == pg.SuspectDomain {
		// The conversion of the value to its type raises an error if it violates the constraint.
		return fmt.Sprintf("ROW(%s)::text IS NOT NULL", o.Name), nil
	}
	// Even reading the bounds of a partition can call the functions in its key.
	probes, err := box.evaluate(ctx, fmt.Sprintf(probeQueries[o.Kind], o.OID), batch{})
	if err != nil {
		return "", err
	}
	if len(probes) != 1 {
		return "", errDropped
	}
	return probes[0], nil
}
