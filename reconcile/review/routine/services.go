package routine

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// existing returns the primary's objects. If they are unknown, it adds an exception and returns none.
func (r *review) existing() state.LoginChange {
	if r.catalog == nil {
		r.add(state.Effect{Kind: state.EffectUnchecked, Text: "names objects that the primary could not check"})
		return state.LoginChange{}
	}
	return *r.catalog
}

// createsRole reports whether only the new spec declares a role, and the primary does not have it.
func (r *review) createsRole(name string) bool {
	isNamed := func(role spec.Role) bool { return role.Name == name }
	if slices.ContainsFunc(r.before.Roles, isNamed) || !slices.ContainsFunc(r.after.Roles, isNamed) {
		return false
	}
	_, exists := r.existing().Before.Roles[name]
	return !exists
}

// createsDatabase is like createsRole.
func (r *review) createsDatabase(name string) bool {
	isNamed := func(db spec.Database) bool { return db.Name == name }
	if slices.ContainsFunc(r.before.Databases, isNamed) || !slices.ContainsFunc(r.after.Databases, isNamed) {
		return false
	}
	_, exists := r.existing().Before.Databases[name]
	return !exists
}

func (r *review) role(was *spec.Role, is spec.Role) {
	switch {
	case r.dropped[spec.RolePath(is.Name)]:
		return
	case was.Name != "":
	case is.Ensure == spec.Absent:
		return
	case is.RenamedFrom != "":
		r.add(renameOf("role ", is.RenamedFrom, is.Name)) // the current spec does not declare the role
		*was = is
	case r.createsRole(is.Name):
		*was = spec.Role{
			Name: is.Name, Ensure: is.Ensure, Login: is.Login, Inherit: is.Inherit, Password: is.Password,
			PasswordFile: is.PasswordFile, ValidUntil: is.ValidUntil, Parameters: preferences(is.Parameters),
		}
		// An existing role would give it access to existing data.
		if all(is.MemberOf, r.createsRole) {
			was.MemberOf = is.MemberOf
		}
	default:
		r.except("takes over role %s, which already exists", is.Name)
		*was = is
	}
	was.ConnectionLimit = connectionLimit(was.ConnectionLimit, is.ConnectionLimit)
	was.Parameters = r.tune(spec.RolePath(is.Name), was.Parameters, is.Parameters)
}

// connectionLimit returns is, unless either limit forbids all logins. The plan compares it with the recent sessions.
func connectionLimit(was, is *int) *int {
	isClosed := func(limit *int) bool { return limit != nil && *limit == 0 }
	if isClosed(was) || isClosed(is) {
		return was
	}
	return is
}

func (r *review) database(was *spec.Database, is spec.Database) {
	isNew := was.Name == ""
	switch {
	case r.dropped[spec.DatabasePath(is.Name)]:
		return
	case !isNew:
		r.addContents(was, is)
	case is.Ensure == spec.Absent:
		return
	case is.RenamedFrom != "":
		r.add(renameOf("database ", is.RenamedFrom, is.Name)) // the current spec does not declare the database
		*was = is
	case r.createsDatabase(is.Name):
		*was = spec.Database{
			Name: is.Name, Ensure: is.Ensure, Owner: is.Owner, Encoding: is.Encoding, Locale: is.Locale,
			LCCollate: is.LCCollate, LCCtype: is.LCCtype, ICULocale: is.ICULocale, BuiltinLocale: is.BuiltinLocale,
			Tablespace: is.Tablespace, Parameters: preferences(is.Parameters),
			Schemas:    eachBlock(nil, is.Schemas, newSchema),
			Extensions: eachBlock(nil, is.Extensions, r.newExtension),
			Grants:     newGrants(is.Grants),
		}
	default:
		r.except("takes over database %s, which already exists", is.Name)
		*was = is
	}
	was.ConnectionLimit = connectionLimit(was.ConnectionLimit, is.ConnectionLimit)
	was.Parameters = r.tune(spec.DatabasePath(is.Name), was.Parameters, is.Parameters)
	was.RoleSettings = eachBlock(was.RoleSettings, is.RoleSettings, func(old *spec.RoleSettings, next spec.RoleSettings) {
		if isNew {
			old.Parameters = preferences(next.Parameters)
		}
		old.Name = next.Name
		old.Parameters = r.tune(is.Path("role_settings", next.Name), old.Parameters, next.Parameters)
	})
}

// addContents accepts what a new database may have in an existing one too: schemas with their grants, and extensions.
func (r *review) addContents(was *spec.Database, is spec.Database) {
	// found describes the objects that exist already. The first block for one of them can alter it.
	found := func() spec.Database { return byName(r.existing().Existing.Databases)[is.Name] }

	var created []string
	was.Schemas = eachBlock(was.Schemas, is.Schemas, func(old *spec.Schema, next spec.Schema) {
		if old.Name != "" {
			return
		}
		newSchema(old, next)
		if old.Name == "" {
			return
		}
		present, exists := byName(found().Schemas)[next.Name]
		if exists {
			old.Owner = present.Owner
			return
		}
		if r.isSearched(*was, next.Name) {
			r.except("adds schema %s.%s, which is in a search_path of existing sessions", is.Name, next.Name)
		}
		created = append(created, next.Name)
	})
	was.Extensions = eachBlock(was.Extensions, is.Extensions, func(old *spec.Extension, next spec.Extension) {
		if old.Name != "" {
			return
		}
		r.newExtension(old, next)
		if old.Name == "" {
			return
		}
		if present, exists := byName(found().Extensions)[next.Name]; exists {
			old.Schema = present.Schema
		}
	})

	// Grants have no labels, so each new one is inserted at the position that it has in the new spec.
	was.Grants = slices.Clone(was.Grants)
	for i, g := range is.Grants {
		if slices.Contains(created, g.Schema) && i <= len(was.Grants) {
			was.Grants = slices.Insert(was.Grants, i, newGrants([]spec.Grant{g})...)
		}
	}
}

// isSearched reports whether existing sessions of a database may search a schema as soon as it exists. They would then
// create their tables in it, and its owner could hide their tables and functions behind others.
//
// See https://www.postgresql.org/docs/current/ddl-schemas.html#DDL-SCHEMAS-PATH.
func (r *review) isSearched(db spec.Database, schema string) bool {
	// The default path begins with the schema that has the name of the session's role.
	if _, isRole := r.existing().Before.Roles[schema]; isRole {
		return true
	}
	levels := []map[string]string{r.before.Postgres.Parameters, db.Parameters}
	for _, node := range r.before.Nodes {
		levels = append(levels, node.Parameters)
	}
	for _, role := range r.before.Roles {
		levels = append(levels, role.Parameters)
	}
	for _, settings := range db.RoleSettings {
		levels = append(levels, settings.Parameters)
	}
	// PostgreSQL folds an unquoted name to lower case.
	isSchema := func(item string) bool { return strings.EqualFold(item, schema) }
	return slices.ContainsFunc(levels, func(parameters map[string]string) bool {
		return slices.ContainsFunc(pg.SplitList(inLowerCase(parameters)["search_path"]), isSchema)
	})
}

// isSystemSchema reports whether a schema is PostgreSQL's. Even in a new database, its objects reach the whole server.
func isSystemSchema(name string) bool {
	return strings.HasPrefix(name, "pg_") || name == "information_schema"
}

func newSchema(was *spec.Schema, is spec.Schema) {
	if !isSystemSchema(is.Name) && is.Ensure != spec.Absent {
		*was = spec.Schema{Name: is.Name, Ensure: is.Ensure, Owner: is.Owner}
	}
}

// trustedExtensions are those that the owner of a database could install without ram.
//
// See https://www.postgresql.org/docs/current/contrib.html.
var trustedExtensions = []string{
	"btree_gin", "btree_gist", "citext", "cube", "dict_int", "fuzzystrmatch", "hstore", "intarray", "isn", "lo", "ltree",
	"pg_trgm", "pgcrypto", "plpgsql", "seg", "tablefunc", "tcn", "tsm_system_rows", "tsm_system_time", "unaccent",
	"uuid-ossp",
}

func (r *review) newExtension(was *spec.Extension, is spec.Extension) {
	preloaded := append(r.before.PreloadedLibraries(), pg.SplitList(r.before.Parameter(spec.Node{}, spec.LibrariesParameter))...)
	onlyAddsViews := is.Name == "pg_stat_statements" && slices.Contains(preloaded, is.Name)
	isKnown := onlyAddsViews || slices.Contains(trustedExtensions, is.Name)
	if isKnown && is.Ensure != spec.Absent {
		*was = spec.Extension{Name: is.Name, Ensure: is.Ensure, Schema: is.Schema}
	}
}

// newGrants returns the routine part of a new database's grants. That excludes named objects: the only ones that exist
// belong to extensions, which a grant for a whole schema does not affect.
func newGrants(grants []spec.Grant) (accepted []spec.Grant) {
	for _, g := range grants {
		if !isSystemSchema(g.Schema) {
			accepted = append(accepted, spec.Grant{
				Role: g.Role, On: g.On, Schema: g.Schema, Privileges: g.Privileges, GrantOption: g.GrantOption,
				Creators: g.Creators, NoDefaults: g.NoDefaults,
			})
		}
	}
	return accepted
}

func all(names []string, holds func(string) bool) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !holds(name) })
}
