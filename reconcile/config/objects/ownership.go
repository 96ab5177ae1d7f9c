package objects

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

// ownedGroup counts objects that an absent role owns, by the block that can drop them or give them another owner.
type ownedGroup struct {
	// Kind is the type of an object outside schemas, such as "database" or "schema", and Name its name. An absent schema
	// counts together with the objects that its drop removes.
	Kind, Name string
	Count      int
}

// ownedQuery groups the objects of role $1 in database $2. DROP SCHEMA CASCADE removes whatever depends on one of the
// schemas in $3, and the whole of an object whose internal part does, such as a view with its rule.
//
// See https://www.postgresql.org/docs/current/catalog-pg-depend.html.
const ownedQuery = `WITH RECURSIVE dropped(schema, classid, objid, objsubid) AS (
		SELECT nspname, tableoid, oid, 0 FROM pg_namespace WHERE nspname = ANY($3::text[]::name[])
		UNION SELECT schema, more.* FROM dropped f, LATERAL (
			SELECT d.classid, d.objid, d.objsubid FROM pg_depend d
				WHERE (d.refclassid, d.refobjid) = (f.classid, f.objid) AND f.objsubid IN (0, d.refobjsubid)
			UNION ALL SELECT d.refclassid, d.refobjid, d.refobjsubid FROM pg_depend d
				WHERE (d.classid, d.objid, d.objsubid) = (f.classid, f.objid, f.objsubid) AND d.deptype = 'i') more
	), owned AS MATERIALIZED (
		SELECT classid, objid, min(schema::text) AS schema FROM pg_shdepend LEFT JOIN dropped USING (classid, objid, objsubid)
		WHERE deptype = 'o' AND classid <> 'pg_default_acl'::regclass
			AND refclassid = 'pg_authid'::regclass AND refobjid = (SELECT oid FROM pg_authid WHERE rolname = $1)
			AND dbid = coalesce((SELECT oid FROM pg_database WHERE datname = $2), 0) GROUP BY 1, 2)
	SELECT CASE WHEN owned.schema IS NULL THEN o.type ELSE 'schema' END AS kind,
		coalesce(owned.schema, (parse_ident(o.name))[1]) AS name, count(*)
	FROM owned, pg_identify_object(classid, objid, 0) o
	WHERE owned.schema IS NOT NULL OR o.schema IS NULL GROUP BY 1, 2 ORDER BY 1, 2`

// observeOwned returns the query for the Groups of a dependency, which must run in its database.
func (d *differ) observeOwned(dep *dependency) Query {
	absent := []string{}
	for _, s := range d.declaredDatabase(dep.Database).Schemas {
		if s.Ensure == spec.Absent {
			absent = append(absent, s.Name)
		}
	}
	return Query{
		Into: &dep.Groups, SQL: ownedQuery, Args: []any{dep.Role, dep.Database, absent},
		Volatile: func() bool { return true }, // it reads the catalog of any type of object
	}
}

// declaredDatabase returns the block of the database with an observed name, or the zero value.
func (d *differ) declaredDatabase(name string) spec.Database {
	for _, db := range d.Spec.Databases {
		if have, exists := d.Catalog.database(db); exists && have.Name == name {
			return db
		}
	}
	return spec.Database{}
}

// stillOwned returns the number of objects that a role owns after the plan's other statements, and the paths of the
// blocks that drop the others or give them another owner.
func (d *differ) stillOwned(dep dependency) (count int, needs []string) {
	count = dep.Owned
	for _, group := range dep.Groups {
		if path := d.disowningBlock(dep.Database, group); d.pending[path] {
			count -= group.Count
			needs = append(needs, path)
		}
	}
	return count, needs
}

// disowningBlock returns the path of the block that takes a group of objects from an absent role, or "". database is an
// observed name. A declared owner is never an absent role.
func (d *differ) disowningBlock(database string, group ownedGroup) string {
	if group.Kind == "database" {
		database = group.Name
	}
	db := d.declaredDatabase(database)
	switch group.Kind {
	case "database":
		if db.Ensure == spec.Absent || db.Owner != "" {
			return spec.DatabasePath(db.Name)
		}
	case "schema":
		for _, s := range db.Schemas {
			isSchema := s.Name == group.Name || s.RenamedFrom == group.Name
			if isSchema && (s.Ensure == spec.Absent || s.Owner != "") {
				return db.Path("schema", s.Name)
			}
		}
	case "extension", "publication":
		path := db.Path(group.Kind, group.Name)
		if slices.ContainsFunc(d.Spec.Objects(), func(o spec.Object) bool { return o.Path == path && o.Absent }) {
			return path
		}
	}
	return ""
}
