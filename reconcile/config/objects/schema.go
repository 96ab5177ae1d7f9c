package objects

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type schemas struct{}

type schema struct {
	Name, Owner string
	// OfExtension is set if an extension has created the schema.
	OfExtension bool
}

func (s schema) objectName() string { return s.Name }

// dependents describes the objects that depend on a schema or extension that is declared absent.
type dependents struct {
	Kind, Name string
	Size       int64
	Count      int
	// Examples are the first few, beginning with those in other schemas.
	Examples []string
}

// dependentsQuery follows pg_depend from the schemas in $1 and the extensions in $2. It lists the objects that DROP
// would report, and sums the sizes of all dependent objects. A view replaces the rule that implements it.
const dependentsQuery = `WITH RECURSIVE found(kind, name, classid, objid, objsubid, listed) AS (
		SELECT * FROM (SELECT 'schema', nspname, tableoid, oid, 0, false FROM pg_namespace WHERE nspname = ANY($1::text[]::name[])
			UNION ALL SELECT 'extension', extname, tableoid, oid, 0, false FROM pg_extension WHERE extname = ANY($2::text[]::name[])) roots
		UNION SELECT kind, name, d.classid, d.objid, d.objsubid, d.deptype = 'n' AND (f.kind = 'schema' OR NOT EXISTS (
				SELECT FROM pg_depend own WHERE (own.classid, own.objid) = (d.classid, d.objid) AND own.deptype <> 'n'
				AND own.classid <> 'pg_rewrite'::regclass))
			FROM found f JOIN pg_depend d ON (d.refclassid, d.refobjid) = (f.classid, f.objid) AND f.objsubid IN (0, d.refobjsubid)
	), owners AS (
		SELECT kind, name, CASE WHEN r.oid IS NULL THEN classid ELSE 'pg_class'::regclass::oid END AS classid,
			coalesce(r.ev_class, objid) AS objid, objsubid, listed
		FROM found LEFT JOIN pg_rewrite r ON (r.tableoid, r.oid) = (classid, objid) AND r.rulename = '_RETURN'
	), described AS (
		SELECT kind, name, bool_or(listed) AS listed, pg_describe_object(classid, objid, objsubid) AS what,
			(pg_identify_object(classid, objid, objsubid)).schema IS NOT DISTINCT FROM quote_ident(name) AS inside,
			CASE WHEN classid = 'pg_class'::regclass AND objsubid = 0 THEN pg_relation_size(objid) END AS size
		FROM owners GROUP BY kind, name, classid, objid, objsubid)
	SELECT kind, name, coalesce(sum(size), 0)::bigint AS size, count(*) FILTER (WHERE listed) AS count,
		(array_agg(what ORDER BY inside, what) FILTER (WHERE listed))[:10] AS examples
	FROM described GROUP BY 1, 2`

// observe reads the schemas other than those of PostgreSQL. It reads the dependent objects only for schemas and
// extensions that are declared absent.
func (schemas) observe(s *scope) []Query {
	queries := []Query{{Into: &s.have.Schemas, SQL: `SELECT nspname AS name, pg_get_userbyid(nspowner) AS owner,
			EXISTS (SELECT FROM pg_depend WHERE classid = n.tableoid AND objid = n.oid AND deptype = 'e') AS ofextension
		FROM pg_namespace n WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' ORDER BY 1`}}
	absentSchemas, absentExtensions := []string{}, []string{}
	for _, want := range s.db.Schemas {
		if want.Ensure == spec.Absent {
			absentSchemas = append(absentSchemas, want.Name)
		}
	}
	for _, want := range s.db.Extensions {
		if want.Ensure == spec.Absent {
			absentExtensions = append(absentExtensions, want.Name)
		}
	}
	if len(absentSchemas)+len(absentExtensions) > 0 {
		queries = append(queries, Query{
			Into: &s.have.Dependents, SQL: dependentsQuery, Args: []any{absentSchemas, absentExtensions},
			Volatile: func() bool { return len(s.have.Dependents) > 0 }, // their sizes
		})
	}
	return queries
}

// describeDependents returns the details of the statement that drops a schema or an extension.
func (s *scope) describeDependents(kind, name string) string {
	for _, d := range s.have.Dependents {
		if d.Kind != kind || d.Name != name || d.Count == 0 {
			continue
		}
		if d.Count > len(d.Examples) {
			d.Examples = append(d.Examples[:len(d.Examples):len(d.Examples)], "...")
		}
		return fmt.Sprintf("%s with %s: %s", state.Count(d.Count, "dependent object"),
			pg.Bytes(d.Size).Human(), strings.Join(d.Examples, ", "))
	}
	return "no dependent objects"
}

// diff creates, changes, renames and drops the declared schemas, and fills s.schemas for the other resources. Renames
// and drops come last (addLast), so that the other statements can use the observed names. emit returns false if the
// drift policy keeps the manual change that the statement would revert.
func (schemas) diff(s *scope) {
	s.schemas = map[string]schema{}
	known := map[string]bool{"public": true}
	for _, have := range s.have.Schemas {
		s.schemas[have.Name] = have
		known[have.Name] = known[have.Name] || have.OfExtension
	}
	for _, want := range s.db.Schemas {
		path, owner := s.db.Path("schema", want.Name), s.role(want.Owner)
		have, exists := find(s.have.Schemas, want.Name, want.RenamedFrom)
		known[have.Name] = true
		checkRename(s.differ, path, s.have.Schemas, want.Name, want.RenamedFrom)
		switch {
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				drop := s.statement(PhaseContents, path, "DROP SCHEMA %s CASCADE", ident(want.Name))
				drop.LocksTables = true
				s.addLast(destructive(drop, s.describeDependents("schema", want.Name)))
			}
			continue
		case !exists && s.awaitsExtension(path, want.Name):
			continue // the extension's script would fail if the schema existed
		case !exists:
			s.warnOfNoRename(path, want.RenamedFrom)
			have = schema{Name: want.Name, Owner: cmp.Or(owner, s.owner)}
			if !s.emit(PhaseContents, path, "CREATE SCHEMA %s AUTHORIZATION %s", ident(have.Name), ident(have.Owner)) {
				continue // the drift policy keeps the schema dropped
			}
		case owner != "" && owner != have.Owner:
			if s.emit(PhaseContents, path, "ALTER SCHEMA %s OWNER TO %s", ident(have.Name), ident(owner)) {
				have.Owner = owner
				s.recordPrivilegeGain(path, owner)
			}
		}
		s.schemas[want.Name] = have
		if have.Name != want.Name {
			rename := s.statement(PhaseContents, path, "ALTER SCHEMA %s RENAME TO %s", ident(have.Name), ident(want.Name))
			rename.renames = true
			s.addLast(rename)
		}
	}
	listUndeclared(s.differ, s.have.Schemas, known, func(name string) string { return s.db.Path("schema", name) })
}

// schema returns the observed name of a declared schema.
func (s *scope) schema(name string) string { return cmp.Or(s.schemas[name].Name, name) }
