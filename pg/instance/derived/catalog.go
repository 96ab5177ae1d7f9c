package derived

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// These kinds store no results. They need no repair, and so are never the kind of a returned pg.Suspect.
const (
	statisticsKind pg.SuspectKind = "statistics object"
	virtualKind    pg.SuspectKind = "virtual column"
)

// object is one thing that depends on the results of functions, as one server's catalog describes it.
type object struct {
	Kind pg.SuspectKind
	// Database, Table and Name are as in pg.Suspect. Alias is the quoted name of the table without its schema.
	Database, Table, Name, Alias string
	TableOID                     uint32
	// Owner is the quoted name of the table's owner.
	Owner string
	// OID is that of the index, the column's default, the constraint, the statistics object or the partition. File is an
	// index's relfilenode.
	OID, File uint32
	// Columns are the quoted names of the columns that the expression needs. Types has the type of each, with its
	// COLLATE clause.
	Columns, Types []string
	// The remaining fields describe an index. IsPlain is set if it has neither an expression nor a predicate.
	IsPlain, IsExclusion bool
	// UnknownClasses lists its operator classes that are not known to be safe, with commas.
	UnknownClasses string
}

func (o object) key() [3]string { return [3]string{string(o.Kind), o.Table, o.Name} }

// suspect returns the object with a verdict.
func (o object) suspect(verdict pg.Verdict, detail string) pg.Suspect {
	s := pg.Suspect{
		Kind: o.Kind, Verdict: verdict, Detail: detail,
		Database: o.Database, Table: o.Table, Name: o.Name, TableOID: o.TableOID,
	}
	if o.Kind == pg.SuspectIndex {
		s.IndexOID = o.OID
		s.IndexFile = o.File
		s.Exclusion = o.IsExclusion
	}
	isInput := func(column string) bool { return column != o.Name }
	if i := slices.IndexFunc(o.Columns, isInput); o.Kind == pg.SuspectGenerated && i >= 0 {
		s.Input = o.Columns[i]
	}
	return s
}

// safeClasses selects the operator classes whose indexes are known to stay valid. A class may store anything, such as
// hashes of lower-case labels, and no query can compare that between versions. These are safe:
//
//   - The built-in classes, because pg_upgrade reports an incompatible change of one.
//   - Those of btree_gin and btree_gist for types that are stored and compared as integers or bytes.
//
// A class that delegates, such as array_ops, calls the classes of its type's members, and is only as safe as those.
const safeClasses = `SELECT c.oid, typtype = 'p' AND typname <> 'anyenum' AS delegates
  FROM pg_opclass c JOIN pg_type t ON t.oid = opcintype
  WHERE c.oid < 16384 OR opcintype = ANY ('{bool,int2,int4,int8,oid,uuid,date,timestamp,timestamptz}'::regtype[])
    AND c.oid IN (SELECT objid FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
      WHERE classid = 'pg_opclass'::regclass AND deptype = 'e' AND extname IN ('btree_gin', 'btree_gist'))`

// unknownClasses has common table expressions. The last maps each index to its operator classes that are not known to be
// safe. It is one jsonb value, because the planner misjudges its size, and would search rows once for each index.
//
// unknown_types are the types whose comparison involves code that is not built in. A hash index or a BRIN index may not
// record the type of its expression.
const unknownClasses = `safe_classes AS (` + safeClasses + `), unknown_types(type) AS (
  SELECT oid FROM pg_type WHERE oid >= 16384 AND typtype = 'b' AND typinput <> 'array_in'::regproc
    OR oid IN (SELECT rngtypid FROM pg_range WHERE rngsubopc >= 16384)
  UNION SELECT whole FROM unknown_types JOIN ` + typeMembers + ` ON member = type
), unknown_by_index(id, names) AS (
  SELECT indexrelid, string_agg(DISTINCT opcname, ', ')
  FROM (SELECT indexrelid, indrelid, indkey, indclass, generate_series(0, indnkeyatts - 1) AS n FROM pg_index) keys
  JOIN pg_opclass c ON c.oid = indclass[n] JOIN pg_am am ON am.oid = opcmethod
  JOIN pg_attribute stored ON (stored.attrelid, stored.attnum) = (indexrelid, n + 1)
  LEFT JOIN pg_attribute source ON (source.attrelid, source.attnum) = (indrelid, indkey[n])
  LEFT JOIN safe_classes safe ON safe.oid = c.oid
  LEFT JOIN unknown_types u ON u.type = coalesce(source.atttypid, stored.atttypid)
  WHERE safe.oid IS NULL OR delegates AND (u.type IS NOT NULL OR indkey[n] = 0 AND amname IN ('hash', 'brin'))
  GROUP BY indexrelid
), unknown_classes AS (SELECT jsonb_object_agg(id, names) FROM unknown_by_index)`

// typeMembers is a subquery that pairs each domain, array, range and composite type with the types of which it consists.
// Here and below, to_jsonb reads a column that PostgreSQL 13 lacks.
const typeMembers = `(SELECT oid, greatest(typbasetype, typelem) FROM pg_type WHERE typbasetype <> 0 OR typelem <> 0
  UNION ALL SELECT rngtypid, rngsubtype FROM pg_range
  UNION ALL SELECT (to_jsonb(r) ->> 'rngmultitypid')::oid, rngtypid FROM pg_range r WHERE to_jsonb(r) ? 'rngmultitypid'
  UNION ALL SELECT reltype, atttypid FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
  WHERE attrelid >= 16384 AND attnum > 0 AND reltype <> 0) members(whole, member)`

// objectsQuery lists the objects of the table $1, or of all tables if that is zero, with the smallest tables first. It
// opens no table, so it waits for no lock and runs no function of a user. The column number 0 stands for the whole row.
const objectsQuery = `
WITH RECURSIVE ` + unknownClasses + `, contained(type, part) AS (
  SELECT oid, oid FROM pg_type t
  WHERE oid IN ('tsvector'::regtype, 'tsquery'::regtype)
    OR oid >= 16384 AND oid IN (SELECT contypid FROM pg_constraint WHERE contype = 'c')
  UNION SELECT whole, part FROM contained JOIN ` + typeMembers + ` ON member = type
), ancestors(partition, parent) AS (
  SELECT inhrelid, inhparent FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid WHERE relispartition AND relkind = 'r'
  UNION ALL SELECT partition, inhparent FROM ancestors JOIN pg_inherits ON inhrelid = parent
), objects(kind, relation, name, id, file, source, numbers, tree) AS (
  SELECT 'index', indrelid, indexrelid::regclass::text, indexrelid, coalesce(pg_relation_filenode(indexrelid), 0), indrelid,
    array_remove(indkey::int2[], 0::int2), concat(indexprs, indpred)
  FROM pg_index
  WHERE indisvalid AND (indexprs IS NOT NULL OR indpred IS NOT NULL OR (TABLE unknown_classes) ? indexrelid::text)
  UNION ALL SELECT CASE attgenerated WHEN 's' THEN 'generated column' ELSE 'virtual column' END,
    adrelid, quote_ident(attname), d.oid, 0, adrelid, ARRAY[adnum], adbin::text
  FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated <> ''
  UNION ALL SELECT 'statistics object', coalesce(partition, stxrelid), quote_ident(stxname), oid, 0, stxrelid, '{}',
    to_jsonb(s) ->> 'stxexprs'
  FROM pg_statistic_ext s LEFT JOIN ancestors ON parent = stxrelid WHERE 'e' = ANY (stxkind)
  UNION ALL SELECT 'check constraint', conrelid, quote_ident(conname), oid, 0, conrelid, '{}', conbin::text
  FROM pg_constraint WHERE contype = 'c'
  UNION ALL SELECT DISTINCT CASE WHEN part >= 16384 THEN 'domain column' ELSE 'text search column' END,
    attrelid, quote_ident(attname), 0, 0, attrelid, ARRAY[attnum], ''
  FROM pg_attribute JOIN contained ON type = atttypid WHERE part >= 16384 OR attgenerated = ''
  UNION ALL SELECT 'partition', partition, '', partition, 0, parent, array_remove(partattrs::int2[], 0::int2), concat(partexprs)
  FROM ancestors JOIN pg_partitioned_table ON partrelid = parent
  WHERE partition IN (SELECT partition FROM ancestors JOIN pg_partitioned_table ON partrelid = parent
    WHERE partexprs IS NOT NULL OR partstrat = 'r' AND 0 <> ANY (partcollation::oid[])
      OR NOT partclass::oid[] <@ ARRAY(SELECT oid FROM safe_classes WHERE NOT delegates))
), inputs AS (
  SELECT DISTINCT kind, relation, name, id, file, attname FROM objects
  CROSS JOIN LATERAL (SELECT numbers || ARRAY(SELECT m[1]::int2 FROM regexp_matches(tree, ':varattno (\d+)', 'g') m)) v(used)
  LEFT JOIN pg_attribute ON attrelid = source AND attnum > 0 AND NOT attisdropped AND used && ARRAY[0::int2, attnum]
  WHERE relation >= 16384 AND $1::oid IN (0, relation)
)
SELECT kind, current_database(), c.oid::regclass::text, name, quote_ident(relname), c.oid,
  quote_ident(pg_get_userbyid(relowner)), id, file,
  array_remove(array_agg(quote_ident(a.attname) ORDER BY attnum), NULL),
  array_remove(array_agg(format_type(atttypid, atttypmod)
    || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, '') ORDER BY attnum), NULL),
  bool_or(kind = 'index' AND indexprs IS NULL AND indpred IS NULL),
  bool_or(indisexclusion IS TRUE), coalesce(min((TABLE unknown_classes) ->> indexrelid::text), '')
FROM inputs JOIN pg_class c ON c.oid = relation
LEFT JOIN pg_index ON kind = 'index' AND indexrelid = id
LEFT JOIN pg_attribute a ON (a.attrelid, a.attname) = (relation, inputs.attname)
WHERE relpersistence <> 't'
  AND CASE kind WHEN 'text search column' THEN relkind IN ('r', 'm', 'p') AND NOT relispartition ELSE relkind IN ('r', 'm') END
GROUP BY kind, c.oid, relname, relowner, relpages, name, id, file ORDER BY relpages, 2, 1, 3`

// listObjects returns the objects of a table, or of all tables if its OID is zero. Those of one table are adjacent.
func listObjects(ctx context.Context, conn *pgx.Conn, table uint32) ([]object, error) {
	rows, _ := conn.Query(ctx, objectsQuery, unprepared, table) // CollectRows returns the error
	objects, err := pgx.CollectRows(rows, pgx.RowToStructByPos[object])
	if err != nil {
		return nil, fmt.Errorf("list the objects that depend on functions: %w", err)
	}
	return objects, nil
}

// skippedQuery describes each kind of object that has expressions, but that Compare does not evaluate. It omits the
// members of extensions.
const skippedQuery = `SELECT format('%s (%s%s)', kind, array_to_string((array_agg(name ORDER BY name))[:5], ', '),
  CASE WHEN count(*) > 5 THEN format(' and %s more', count(*) - 5) END)
FROM (
  SELECT CASE relkind WHEN 'm' THEN 'materialized views' ELSE 'views' END, oid FROM pg_class WHERE relkind IN ('m', 'v')
  UNION SELECT 'triggers', tgrelid FROM pg_trigger WHERE NOT tgisinternal
  UNION SELECT 'rules', ev_class FROM pg_rewrite WHERE ev_type <> '1'
  UNION SELECT 'policies', polrelid FROM pg_policy
  UNION SELECT 'row filters', prrelid FROM pg_publication_rel r WHERE to_jsonb(r) ->> 'prqual' IS NOT NULL
) skipped(kind, relation), LATERAL (SELECT relation::regclass::text) r(name)
WHERE relation >= 16384
  AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = relation AND deptype = 'e')
GROUP BY kind ORDER BY kind`

// A probe is an expression that has one result for each row: one of these, or else a digest of the computed values.
const (
	// agrees means that the row is in order.
	agrees = "true"
	// violates means that PostgreSQL would refuse to store the row where it is.
	violates = "false"
	// uniquePrefix precedes the digest of an index entry that no other row may have.
	uniquePrefix = "unique"
)

const generatedProbe = `SELECT ARRAY[format($$(SELECT CASE
	WHEN ROW("ram value")::text = ROW(%%I)::text COLLATE "C" THEN 'true'
	WHEN %%L AND num_nulls("ram value") = 1 THEN 'false'
	ELSE sha256(textsend(ROW("ram value")::text))::text END FROM (SELECT (%%s)::%%s AS "ram value" OFFSET 0) computed)$$,
	attname, attnotnull, pg_get_expr(adbin, adrelid), format_type(atttypid, atttypmod))]
	FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE d.oid = %d`

// probeQueries return the probe of the object with the OID %d, in an array. Values are compared in their text form,
// because not every type has an equality operator. ROW distinguishes null from the empty string.
var probeQueries = map[pg.SuspectKind]string{
	pg.SuspectIndex: `SELECT ARRAY[format($$CASE WHEN %%s THEN (
		SELECT concat(CASE WHEN %%L AND "ram key" IS NOT NULL THEN 'unique' END, sha256(textsend("ram key"::text)))
		FROM (SELECT %%s OFFSET 0) "ram key") END$$,
		coalesce(pg_get_expr(indpred, indrelid), 'true'), indisunique,
		(SELECT string_agg(pg_get_indexdef(indexrelid, n, false), ', ' ORDER BY n)
		FROM generate_series(1, indnkeyatts) n WHERE indkey[n - 1] = 0 OR indisunique))]
		FROM pg_index WHERE indexrelid = %d`,
	pg.SuspectGenerated: generatedProbe,
	virtualKind:         generatedProbe,
	statisticsKind: `SELECT ARRAY[format('ROW(%%s)::text IS NOT NULL',
		array_to_string(pg_get_statisticsobjdef_expressions(%d), ', '))]`,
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
	// A reference to the whole row needs exactly the columns of the table, so the row's number stays outside. So does
	// tableoid, the only system column that an expression may use.
	return fmt.Sprintf(`SELECT array_agg((SELECT coalesce((%s)::text, '') FROM (SELECT %s OFFSET 0) %s) ORDER BY n)
		FROM unnest(%s) WITH ORDINALITY "ram batch"(%s, n), (SELECT %d::oid AS tableoid) "ram table"`,
		probe, strings.Join(columns, ", "), o.Alias, strings.Join(arrays, ", "), strings.Join(names, ", "), o.TableOID), nil
}

func (o object) probe(ctx context.Context, box *sandbox) (string, error) {
	if o.Kind == pg.SuspectDomain {
		// The conversion of the value to its type raises an error if it violates the constraint.
		return fmt.Sprintf("ROW(%s)::text IS NOT NULL", o.Name), nil
	}
	// Even reading the bounds of a partition can call the functions in its key.
	probes, err := box.evaluate(ctx, fmt.Sprintf(probeQueries[o.Kind], o.OID), batch{}, nil)
	if err != nil {
		return "", err
	}
	if len(probes) != 1 {
		return "", errDropped
	}
	return probes[0], nil
}
