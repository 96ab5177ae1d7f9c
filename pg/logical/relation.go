package logical

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// relationKind is the kind of a relation that has storage. Its value names it in messages.
type relationKind string

const (
	kindTable            relationKind = "table"
	kindUnloggedTable    relationKind = "unlogged table"
	kindSequence         relationKind = "sequence"
	kindMaterializedView relationKind = "materialized view"
)

// relation is a relation of one side that stores data. Its fields are the columns of the query in database.relations.
type relation struct {
	OID, Filenode uint32
	Schema, Name  string
	// Label is the qualified name for messages. Unlike that of qualified, its quoting depends on the server's version.
	Label string
	Kind  relationKind
	// Extension is the extension to which the relation belongs, and Version is its version; both are empty for none.
	Extension, Version string
	// IsConfiguration is set if that extension declares that the rows selected by Condition, a WHERE clause that may be
	// empty, are the user's. Its script creates all other rows. markConfigurations sets it for further tables.
	IsConfiguration bool
	Condition       string
	// OwnedBy is the label of the extension's table to which a sequence belongs; empty for none.
	OwnedBy string
	// Descends is set for a sequence with a negative increment.
	Descends bool
	// IsReadable is set if the session's role can read all of its contents.
	IsReadable, IsPublished bool
	// Size is an estimate from the statistics.
	Size pg.Bytes
	// Columns are sorted by name, because their order may differ. Types has their types, and Generated is a subset.
	Columns, Types, Generated []string
	// Key has the columns of the replica identity or primary key, and Equals the operator of each. Both may be empty.
	Key, Equals []string
}

func (r relation) String() string { return string(r.Kind) + " " + r.Label }

func (r relation) qualified() string { return ident(r.Schema) + "." + ident(r.Name) }

// isReplicated reports whether the subscriptions are meant to carry the relation's changes.
func (r relation) isReplicated() bool { return r.Kind == kindTable && r.Extension == "" }

// writable returns the columns that are not generated.
func (r relation) writable() []string {
	return slices.DeleteFunc(slices.Clone(r.Columns), func(name string) bool { return slices.Contains(r.Generated, name) })
}

// rowsName and columnName return the entries of Migration.LeaveBehind that accept a difference.
func (r relation) rowsName() string { return "rows of " + r.String() }

func (r relation) columnName(column string) string {
	return "values of column " + r.Label + "." + column
}

// storedRelations are all relations that have storage, other than those of PostgreSQL itself, indexes and temporary ones.
// Unlike the lists of pg_dump and of the publication, it depends on no rule about what can be migrated.
const storedRelations = `(SELECT c.*, nspname, format('%I.%I', nspname, relname) AS name, extname, extversion,
		extcondition[array_position(extconfig, c.oid)] AS condition
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	LEFT JOIN pg_depend d ON classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'
	LEFT JOIN pg_extension e ON e.oid = refobjid
	WHERE c.oid >= 16384 AND relfilenode <> 0 AND relpersistence <> 't' AND relkind NOT IN ('i', 't'))`

// isReadable is true for such a relation r if the session's role can read all of it.
const isReadable = `(has_schema_privilege(r.relnamespace, 'USAGE') AND has_table_privilege(r.oid, 'SELECT')
	AND NOT row_security_active(r.oid))`

// columnsQuery returns the last fields of relation for a row r of storedRelations.
const columnsQuery = `SELECT * FROM
	(SELECT array_agg(attname::text ORDER BY convert_to(attname, 'UTF8')),
			array_agg(format_type(atttypid, atttypmod) ORDER BY convert_to(attname, 'UTF8')),
			array_agg(attname::text) FILTER (WHERE attgenerated <> '')
		FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped) a(columns, types, generated),
	(SELECT array_agg(attname::text ORDER BY n), array_agg(format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) ORDER BY n)
		FROM (SELECT indkey, indclass FROM pg_index WHERE indrelid = r.oid AND (indisprimary OR indisreplident) AND indisvalid
			ORDER BY indisreplident DESC LIMIT 1) i
		CROSS JOIN unnest(indkey::int2[], indclass::oid[]) WITH ORDINALITY k(number, class, n)
		JOIN pg_attribute ON attrelid = r.oid AND attnum = number
		JOIN pg_opclass c ON c.oid = class AND opcmethod = (SELECT oid FROM pg_am WHERE amname = 'btree')
		JOIN pg_amop ON amopfamily = opcfamily AND amoplefttype = opcintype AND amoprighttype = opcintype AND amopstrategy = 3
		JOIN pg_operator o ON o.oid = amopopr) k(key, equals)`

// relations returns the side's relations, sorted by name. It takes no locks.
func (d *database) relations(ctx context.Context) ([]relation, error) {
	return d.listRelations(ctx, columnsQuery)
}

// relationNames is like relations, but omits the columns, which take most of the time.
func (d *database) relationNames(ctx context.Context) ([]relation, error) {
	return d.listRelations(ctx, "SELECT NULL::text[], NULL::text[], NULL::text[], NULL::text[], NULL::text[]")
}

func (d *database) listRelations(ctx context.Context, columns string) ([]relation, error) {
	return rowsOf[relation](ctx, d, `SELECT r.oid, r.relfilenode, nspname::text, r.relname::text, name,
			CASE WHEN r.relkind = 'S' THEN 'sequence' WHEN r.relkind = 'm' THEN 'materialized view'
				WHEN r.relpersistence = 'u' AND extname IS NULL THEN 'unlogged table' ELSE 'table' END,
			coalesce(extname, ''), coalesce(extversion, ''), condition IS NOT NULL, coalesce(condition, ''),
			coalesce((SELECT o.refobjid::regclass::text FROM pg_depend o
				JOIN pg_depend m ON m.classid = o.refclassid AND m.objid = o.refobjid AND m.deptype = 'e'
				WHERE r.relkind = 'S' AND o.classid = 'pg_class'::regclass AND o.objid = r.oid AND o.refclassid = o.classid
				AND o.deptype IN ('a', 'i') LIMIT 1), ''),
			coalesce(seqincrement < 0, false), `+isReadable+`, r.oid IN (`+d.migration.published()+`),
			(r.relpages::bigint + coalesce(toast.relpages, 0)) * current_setting('block_size')::bigint, c.*
		FROM `+storedRelations+` r LEFT JOIN pg_class toast ON toast.oid = r.reltoastrelid
		LEFT JOIN pg_sequence ON seqrelid = r.oid, LATERAL (`+columns+`) c ORDER BY 3, 4`)
}

// byName returns relations by their qualified names.
func byName(relations []relation) map[string]relation {
	named := make(map[string]relation, len(relations))
	for _, r := range relations {
		named[r.qualified()] = r
	}
	return named
}

// isLeftBehind reports whether the plan has named a relation as one that the other side may lack, or have with any
// contents. All other relations must be equal.
func (m *Migration) isLeftBehind(r relation) bool {
	switch {
	case r.Kind == kindMaterializedView:
		return true // it has only derived rows, so the plan warns of it without requiring consent
	case r.Extension != "":
		isNamed := m.leaves(r.String()) || m.leaves(r.rowsName())
		leavesOwner := m.leavesExtension(r.Extension) || m.leaves("table "+r.OwnedBy)
		return isNamed || leavesOwner
	case r.Kind == kindSequence:
		return m.leaves("table " + r.OwnedBy)
	}
	return r.Kind == kindUnloggedTable && m.leaves(r.String())
}

// compareDefinitions describes the relations that the two sides do not have in the same form. want are those of the source.
func (m *Migration) compareDefinitions(want, have []relation, destination Side) (differences []string) {
	others := byName(have)
	for _, r := range want {
		other, exists := others[r.qualified()]
		delete(others, r.qualified())
		switch {
		case m.isLeftBehind(r):
		case !exists && r.Extension != "":
			differences = append(differences, fmt.Sprintf("%s is missing on the %s, because it belongs to extension %s%s",
				r, destination, r.Extension, toAccept(r.String())))
		case !exists:
			differences = append(differences, fmt.Sprintf("%s is missing on the %s", r, destination))
		case r.Kind == kindUnloggedTable:
			differences = append(differences, fmt.Sprintf("%s is not replicated%s", r, toAccept(r.String())))
		case !slices.Equal(r.Columns, other.Columns) || !slices.Equal(r.Types, other.Types):
			differences = append(differences, fmt.Sprintf("%s has other columns on the %s", r, destination))
		}
	}
	for _, r := range have {
		_, isExtra := others[r.qualified()]
		// Another version of an extension may have further relations.
		if isExtra && r.Extension == "" && !m.isLeftBehind(r) {
			differences = append(differences, fmt.Sprintf("%s exists only on the %s", r, destination))
		}
	}
	return differences
}

// toAccept returns the end of a difference that entries of Migration.LeaveBehind would accept.
func toAccept(entries ...string) string {
	quoted := make([]string, len(entries))
	for i, entry := range entries {
		quoted[i] = strconv.Quote(entry)
	}
	return " (to accept that, add " + commas(quoted) + " to leave_behind)"
}

// columnList returns the names of columns as SQL, each with a prefix such as "t.".
func columnList(prefix string, columns []string) string {
	quoted := make([]string, len(columns))
	for i, name := range columns {
		quoted[i] = prefix + ident(name)
	}
	return commas(quoted)
}

// hasKey returns the condition that a row t has a key. value returns the expression for each of its columns.
func (r relation) hasKey(value func(position int, column string) string) string {
	conditions := make([]string, len(r.Key))
	for i, column := range r.Key {
		conditions[i] = fmt.Sprintf("t.%s %s %s", ident(column), r.Equals[i], value(i, column))
	}
	return strings.Join(conditions, " AND ")
}
