package objects

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/spec"
)

type extensions struct{}

type extension struct{ Name, Version, Schema string }

func (e extension) objectName() string { return e.Name }

// availableExtension is the control file of a declared extension that is not installed.
type availableExtension struct {
	Name string
	// Schema is empty unless the extension requires a particular one.
	Schema   string
	Requires []string
}

func (e availableExtension) objectName() string { return e.Name }

// observeAvailable reads the control files, which is slow, only if one of the extensions is not installed.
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
	return []Query{
		{Into: &s.have.Extensions, SQL: `SELECT extname AS name, extversion AS version, nspname AS schema
			FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace ORDER BY e.oid`},
		observeAvailable(&s.have.Available, s.db.Extensions, "ARRAY(SELECT extname FROM pg_extension)"),
	}
}

func (extensions) diff(s *scope) {
	known, waiting := map[string]bool{"plpgsql": true, "pgraft": true}, map[string]bool{}
	for _, want := range s.db.Extensions {
		path, name := s.db.Path("extension", want.Name), ident(want.Name)
		have, exists := find(s.have.Extensions, want.Name, "")
		known[want.Name] = true
		switch {
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				drop := s.statement(PhaseContents, path, "DROP EXTENSION %s", name)
				s.addLast(destructive(drop, s.describeDependents("extension", want.Name)))
			}
		case !exists:
			control, _ := find(slices.Concat(s.have.Available, s.Catalog.Available), want.Name, "")
			create := s.statement(PhaseContents, path, "CREATE EXTENSION %s", name)
			if want.Schema != "" || control.Schema == "" { // the default would be pg_catalog, from search_path
				create.SQL += " SCHEMA " + ident(s.schema(cmp.Or(want.Schema, "public")))
			}
			if want.Version != "" {
				create.SQL += " VERSION " + literal(want.Version)
			}
			create.AfterRestart = want.Library() != "" && !pgconf.HasLibrary(pg.SplitList(s.server().Preloaded), want.Library()) ||
				slices.ContainsFunc(control.Requires, func(required string) bool { return waiting[required] })
			waiting[want.Name] = create.AfterRestart
			s.add(create)
		default:
			if want.Version != "" && want.Version != have.Version {
				s.emit(PhaseContents, path, "ALTER EXTENSION %s UPDATE TO %s", name, literal(want.Version))
			}
			if want.Schema != "" && s.schema(want.Schema) != have.Schema {
				s.emit(PhaseContents, path, "ALTER EXTENSION %s SET SCHEMA %s", name, ident(s.schema(want.Schema)))
			}
		}
	}
	listUndeclared(s.differ, s.have.Extensions, known, func(name string) string { return s.db.Path("extension", name) })
}
