package objects

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

type extensions struct{}

type extension struct {
	Name, Version, Schema string
	// Fixed is set if the extension cannot move to another schema, and NoUpdate if it has no update path to its declared
	// version.
	Fixed, NoUpdate bool
}

func (e extension) objectName() string { return e.Name }

// availableExtension is the control file of a declared extension that is not installed.
type availableExtension struct {
	Name string
	// Schema is empty unless the extension requires a particular one.
	Schema   string
	Requires []string
}

func (e availableExtension) objectName() string { return e.Name }

// observeAvailable returns the query for the control files. Reading them is slow, so the query reads them only if one
// of the wanted extensions is not installed. installed is an SQL expression for the array of the installed extensions.
func observeAvailable(into *[]availableExtension, wanted []spec.Extension, installed string) Query {
	names := []string{}
	for _, e := range wanted {
		if e.Ensure != spec.Absent {
			names = append(names, e.Name)
		}
	}
	return Query{Into: into, Args: []any{names}, SQL: `SELECT DISTINCT ON (name) name, schema, requires
		FROM pg_available_extension_versions() WHERE name = ANY($1::text[]::name[])
		AND NOT (SELECT $1::text[]::name[] <@ ` + installed + `) ORDER BY name, version DESC`}
}

func (extensions) observe(s *scope) []Query {
	names, versions := []string{}, []string{}
	for _, e := range s.db.Extensions {
		if e.Version != "" && e.Ensure != spec.Absent {
			names = append(names, e.Name)
			versions = append(versions, e.Version)
		}
	}
	available := observeAvailable(&s.have.Available, s.db.Extensions, "ARRAY(SELECT extname FROM pg_extension)")
	// The files of an extension are read only while it is missing or has another version.
	available.Volatile = func() bool {
		return slices.ContainsFunc(s.db.Extensions, func(want spec.Extension) bool {
			have, installed := find(s.have.Extensions, want.Name, "")
			otherVersion := want.Version != "" && want.Version != have.Version
			return want.Ensure != spec.Absent && (!installed || otherVersion)
		})
	}
	return []Query{
		{Into: &s.have.Extensions, Args: []any{names, versions}, SQL: `SELECT extname AS name, extversion AS version, nspname AS schema,
				NOT extrelocatable AS fixed, CASE WHEN wanted <> extversion THEN NOT EXISTS (SELECT FROM pg_extension_update_paths(extname)
					WHERE source = extversion AND target = wanted AND path IS NOT NULL) END AS noupdate
			FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace
			LEFT JOIN unnest($1::text[], $2::text[]) d(declared, wanted) ON declared = extname ORDER BY e.oid`},
		available,
	}
}

func (extensions) diff(s *scope) {
	// known has the extensions that are not listed as undeclared. ram provides pgraft itself.
	known, waiting := map[string]bool{"plpgsql": true, "pgraft": true}, map[string]bool{}
	for _, want := range s.db.Extensions {
		path := s.db.Path("extension", want.Name)
		have, exists := find(s.have.Extensions, want.Name, "")
		known[want.Name] = true
		switch {
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				// mayDrop permits only the drop that was approved with the revision which declared the extension
				// absent.
				drop := s.statement(PhaseContents, path, "DROP EXTENSION %s", ident(want.Name))
				drop.LocksTables = true
				s.addLast(destructive(drop, s.describeDependents("extension", want.Name)))
			}
		case !exists:
			s.createExtension(want, waiting)
		default:
			s.alterExtension(want, have)
		}
	}
	listUndeclared(s.differ, s.have.Extensions, known, func(name string) string { return s.db.Path("extension", name) })
}

// createExtension adds the statement that creates an extension, and records the extension in waiting. The keys of
// waiting are the extensions that earlier blocks create; the value is true if the creation waits for a restart.
func (s *scope) createExtension(want spec.Extension, waiting map[string]bool) {
	path := s.db.Path("extension", want.Name)
	control, _ := find(slices.Concat(s.have.Available, s.Catalog.Available), want.Name, "")
	create := s.statement(PhaseContents, path, "CREATE EXTENSION %s", ident(want.Name))
	if want.Schema != "" && control.Schema != "" && want.Schema != control.Schema {
		s.conflict(path, "it must be in schema %q; remove the attribute schema", control.Schema)
		return
	}
	if want.Schema != "" || control.Schema == "" { // the default would be pg_catalog, from search_path
		create.SQL += " SCHEMA " + ident(s.schema(cmp.Or(want.Schema, "public")))
	}
	if want.Version != "" {
		create.SQL += " VERSION " + literal(want.Version)
	}
	lacksLibrary := want.Library() != "" && !pgconf.HasLibrary(pg.SplitList(s.server().Preloaded), want.Library())
	create.AfterRestart = lacksLibrary || pgconf.AwaitsCronDatabase(s.Spec, want, s.db.Name, s.server().CronDatabase)
	for _, required := range control.Requires {
		waits, planned := waiting[required]
		if _, exists := find(s.have.Extensions, required, ""); !exists && !planned {
			s.conflict(path, "it requires extension %s; add a block for that one before it", required)
			return
		}
		create.AfterRestart = create.AfterRestart || waits
	}
	waiting[want.Name] = create.AfterRestart
	s.add(create)
	if want.Name == "pg_prewarm" {
		// A spec declares it for ram's sake, so it should not break the application's dumps. They would include the
		// comment, which only a superuser can restore.
		s.add(s.statement(PhaseContents, path, "COMMENT ON EXTENSION %s IS NULL", ident(want.Name)))
	}
	if want.Name == spec.CronExtension {
		s.grantCron(create)
	}
}

// grantCron lets the owner of the database schedule jobs, which run with that role's own privileges. create is the
// statement that creates pg_cron.
//
// See https://github.com/citusdata/pg_cron#setting-up-pg_cron.
func (s *scope) grantCron(create Statement) {
	decides := func(g spec.Grant) bool {
		return s.role(g.Role) == s.owner && g.On == spec.OnSchema && g.Schema == spec.CronSchema
	}
	if s.owner == s.server().Superuser || slices.ContainsFunc(s.db.Grants, decides) {
		return
	}
	grant := s.statement(PhaseContents, create.Path, "GRANT USAGE ON SCHEMA %s TO %s", ident(spec.CronSchema), ident(s.owner))
	grant.AfterRestart = create.AfterRestart
	s.add(grant)
}

// awaitsExtension reports whether a schema that does not exist will be created by a declared extension. If so, the
// object at path, which needs the schema, stays pending until a later comparison finds the schema.
func (s *scope) awaitsExtension(path, schema string) bool {
	if !s.db.ExtensionCreates(schema) {
		return false
	}
	s.unfinished[path] = true
	return true
}

// alterExtension adds the statements that change the version and schema of an extension. If PostgreSQL would reject a
// change, alterExtension reports a conflict instead, because the failed statement would abort the whole transaction of
// the database.
func (s *scope) alterExtension(want spec.Extension, have extension) {
	path, name := s.db.Path("extension", want.Name), ident(want.Name)
	alter := func(change string) Statement {
		statement := s.statement(PhaseContents, path, "ALTER EXTENSION %s %s", name, change)
		statement.LocksTables = true
		return statement
	}
	if have.NoUpdate {
		s.conflict(path, "version is %q and has no update path to %q; declare the present version, or a later one",
			have.Version, want.Version)
	} else if want.Version != "" && want.Version != have.Version {
		update := alter("UPDATE TO " + literal(want.Version))
		update.UpdatesExtension = want.Name
		s.add(update)
	}
	switch {
	case want.Schema == "" || s.schema(want.Schema) == have.Schema:
	case have.Fixed:
		s.conflict(path, "it is in schema %q and is not relocatable; declare that schema, or none", have.Schema)
	default:
		s.add(alter("SET SCHEMA " + ident(s.schema(want.Schema))))
	}
}
