package extract_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/pgtest"
)

// managedTables creates tables that have the catalog entries by which extensions with their own storage are recognized:
// an access method, the dependency that Citus records, and the type of TimescaleDB's compressed columns.
const managedTables = `
CREATE EXTENSION citext;
CREATE FUNCTION handler(internal) RETURNS table_am_handler LANGUAGE internal AS 'heap_tableam_handler';
CREATE ACCESS METHOD columns TYPE TABLE HANDLER handler;
CREATE SCHEMA stored;
CREATE TABLE stored.columnar USING columns AS SELECT 1 n;
CREATE TABLE distributed (n int);
INSERT INTO pg_depend SELECT 'pg_class'::regclass, 'distributed'::regclass, 0, tableoid, oid, 0, 'n'
  FROM pg_extension WHERE extname = 'citext';
CREATE SCHEMA _timescaledb_internal;
CREATE TYPE _timescaledb_internal.compressed_data AS ENUM ();
CREATE TABLE _timescaledb_internal.compressed (n _timescaledb_internal.compressed_data);
CREATE TABLE metrics (n int);
CREATE TABLE _timescaledb_internal.chunk () INHERITS (metrics);
CREATE TABLE member AS SELECT 1 n;
ALTER EXTENSION citext ADD TABLE member;
CREATE TABLE files AS SELECT lo_from_bytea(0, 'x') AS content;`

// changingTypes creates a table whose values the primary rejects after changeTypes.
const (
	changingTypes = `
CREATE TYPE renamed AS ENUM ('new', 'paid');
CREATE TYPE extended AS ENUM ('new');
CREATE TYPE replaced AS (n int);
CREATE TABLE dropped ();
CREATE TABLE typed (r renamed, a renamed[], e extended, c replaced, t regclass);
INSERT INTO typed VALUES ('paid', '{paid}', 'new', '(1)', 'dropped');`
	changeTypes = `
ALTER TYPE renamed RENAME VALUE 'paid' TO 'settled';
ALTER TYPE extended ADD VALUE 'old';
DROP TABLE typed, dropped;
DROP TYPE replaced;
CREATE TYPE replaced AS ENUM ('other');`
)

// foreignViews creates materialized views of the table source in another database, and one of local data. Its
// parameters are the connection's port and password.
const foreignViews = `
CREATE EXTENSION postgres_fdw;
CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%d', dbname 'managed');
CREATE USER MAPPING FOR PUBLIC SERVER remote OPTIONS (user 'postgres', password $$%s$$);
CREATE FOREIGN TABLE source (n int) SERVER remote;
CREATE VIEW indirect AS TABLE source;
CREATE FUNCTION opaque() RETURNS SETOF int LANGUAGE sql AS 'TABLE public.source';
CREATE MATERIALIZED VIEW snapshot AS TABLE indirect;
CREATE MATERIALIZED VIEW derived AS TABLE snapshot;
CREATE MATERIALIZED VIEW called AS SELECT opaque();
CREATE MATERIALIZED VIEW local AS SELECT 1 n;`

// needsLibrary makes pg_dump call a function that fails unless its library is preloaded.
const needsLibrary = `
CREATE EXTENSION pg_stat_statements;
CREATE TABLE config AS SELECT 1 n;
UPDATE pg_extension SET extconfig = ARRAY['config'::regclass::oid],
  extcondition = '{"WHERE EXISTS (SELECT FROM public.pg_stat_statements(false))"}' WHERE extname = 'pg_stat_statements';`

func TestExtractReturnsEveryRowOrFails(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := &fixture{ArchivedPrimary: pgtest.NewArchivedPrimary(t, "shared_preload_libraries = pg_stat_statements")}
	f.exec(t, "", "CREATE DATABASE managed", "CREATE DATABASE shop")
	f.exec(t, "managed", managedTables, changingTypes, "CREATE TABLE source AS SELECT 1 n")
	f.exec(t, "shop", fmt.Sprintf(foreignViews, f.Config.Port, pgtest.Password))
	f.exec(t, "postgres", needsLibrary)
	f.BackUp(t)
	f.exec(t, "managed", "SELECT pg_create_restore_point('target')", changeTypes, "UPDATE source SET n = 2")
	f.AwaitArchive(t)

	for _, test := range []struct{ name, object, as, message string }{
		{"another access method", "managed.stored", "managed.x", "table stored.columnar uses the access method columns"},
		{"a distributed table", "managed.public.distributed", "managed.public.x", "is managed by extension citext"},
		{"a database with a distributed table", "managed", "x", "restore the backup as a new cluster"},
		{"a hypertable", "managed.public.metrics", "managed.public.y", "table public.metrics may have rows that TimescaleDB"},
		{"a dump of a chunk", "managed._timescaledb_internal.chunk", "", "extract the whole database"},
		{"a dump of an extension's table", "managed.public.member", "", "omit --file"},
		{"a dump of a materialized view", "shop.public.local", "", "pg_dump omits the rows of materialized view"},
	} {
		t.Run(test.name, func(t *testing.T) {
			o := f.options(t, test.object, test.as, "target")
			if test.as == "" {
				o.DumpFile = filepath.Join(filepath.Dir(f.Archive), "dump")
			}
			_, err := f.run(t.Context(), t, o)
			pgtest.WantError(t, err, nil, test.message)
		})
	}
	t.Run("large objects cause a warning", func(t *testing.T) {
		wantWarning(t, f.mustRun(t, f.options(t, "managed.public.files", "managed.public.copy", "target")), "files.content")
	})
	t.Run("values that the primary would reject are loaded as text", func(t *testing.T) {
		result := f.mustRun(t, f.options(t, "managed.public.typed", "managed.public.typed", "target"))
		f.want(t, "managed", "SELECT concat(t.*, ' ', pg_typeof(e)) FROM typed t", `(paid,{paid},new,"(1)",public.dropped) extended`)
		wantWarning(t, result, "typed.a, typed.c, typed.r, typed.t")
	})
	t.Run("materialized views are not refreshed from foreign servers", func(t *testing.T) {
		result := f.mustRun(t, f.options(t, "shop", "copy", "target"))
		f.want(t, "copy", "SELECT string_agg(matviewname, ' ') FROM pg_matviews WHERE ispopulated", "local")
		wantWarning(t, result, "public.called, public.derived, public.snapshot")
	})
	t.Run("a materialized view is loaded with its stored rows", func(t *testing.T) {
		f.mustRun(t, f.options(t, "shop.public.snapshot", "shop.public.rows", "target"))
		f.want(t, "shop", "TABLE rows", "1")
	})
	t.Run("a database is dumped with the libraries of the backup", func(t *testing.T) {
		o := f.options(t, "postgres", "", "target")
		o.DumpFile = filepath.Join(filepath.Dir(f.Archive), "postgres.dump")
		f.mustRun(t, o)
	})
}

// wantWarning checks that the only warning of a result names the objects.
func wantWarning(t *testing.T, result extract.Result, objects string) {
	t.Helper()
	if len(result.Warnings) != 1 || !strings.HasSuffix(result.Warnings[0], ": "+objects) {
		t.Errorf("got the warnings %q, want one about %s", result.Warnings, objects)
	}
}
