package extension_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/extension"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// view creates a view that everyone can read, and recreateView is the script of an update that replaces it.
const (
	view         = "CREATE VIEW v AS SELECT 1 AS a, 2 AS b; GRANT SELECT ON v TO PUBLIC;"
	recreateView = "DROP VIEW v; CREATE VIEW v AS SELECT 0 AS added, 2 AS b, 1 AS a; GRANT SELECT ON v TO PUBLIC;"
)

// function creates a function that only its owner can execute.
func function(signature string) string {
	return fmt.Sprintf("CREATE FUNCTION %s RETURNS int RETURN 1; REVOKE ALL ON FUNCTION %[1]s FROM PUBLIC;", signature)
}

const everyKind = `CREATE SCHEMA s; CREATE TABLE s.t (n serial); CREATE DOMAIN s.d AS int; CREATE TYPE s.c AS (n int);
	CREATE AGGREGATE s.total(int) (sfunc = int4pl, stype = int); CREATE PROCEDURE s.p(OUT n int) LANGUAGE sql AS 'SELECT 1';
	CREATE FOREIGN DATA WRAPPER w; CREATE SERVER far FOREIGN DATA WRAPPER w;
	CREATE TRUSTED LANGUAGE l HANDLER plpgsql_call_handler;`

var updates = []struct {
	name string
	// scripts has the script that installs the extension, followed by those of its updates.
	scripts []string
	// before runs before the extension is created, and manual afterwards.
	before, manual string
	// want has expressions that must be true after the last update.
	want, lost []string
}{
	{
		name: "a GRANT and a REVOKE survive a new view", scripts: []string{view, recreateView},
		manual: `REVOKE SELECT ON v FROM PUBLIC; GRANT SELECT ON v TO "A b", pg_monitor; REVOKE INSERT ON v FROM CURRENT_USER`,
		want: []string{
			"NOT has_table_privilege('public', 'v', 'SELECT')", "has_table_privilege('A b', 'v', 'SELECT')",
			"has_table_privilege('pg_monitor', 'v', 'SELECT')",
			"(SELECT NOT aclcontains(relacl, makeaclitem(relowner, relowner, 'INSERT', false)) FROM pg_class WHERE relname = 'v')",
		},
	},
	{
		name: "the changes of the script apply too",
		scripts: []string{
			"CREATE FUNCTION f() RETURNS int RETURN 1",
			"REVOKE ALL ON FUNCTION f FROM PUBLIC; GRANT EXECUTE ON FUNCTION f TO pg_monitor",
		},
		manual: "GRANT EXECUTE ON FUNCTION f TO ann",
		want: []string{
			"NOT has_function_privilege('public', 'f()', 'EXECUTE')", "has_function_privilege('pg_monitor', 'f()', 'EXECUTE')",
			"has_function_privilege('ann', 'f()', 'EXECUTE')",
		},
	},
	{
		name:    "manual changes do not become initial privileges",
		scripts: []string{view, "GRANT UPDATE ON v TO pg_monitor", recreateView},
		manual:  "REVOKE SELECT ON v FROM PUBLIC; GRANT INSERT ON v TO PUBLIC",
		want: []string{
			"NOT has_table_privilege('public', 'v', 'SELECT')", "has_table_privilege('public', 'v', 'INSERT')",
			"NOT has_table_privilege('pg_monitor', 'v', 'UPDATE')",
		},
	},
	{
		name: "a privilege from ALTER DEFAULT PRIVILEGES survives", scripts: []string{view, recreateView},
		before: "ALTER DEFAULT PRIVILEGES GRANT UPDATE ON TABLES TO ann",
		manual: "ALTER DEFAULT PRIVILEGES REVOKE UPDATE ON TABLES FROM ann",
		want:   []string{"has_table_privilege('ann', 'v', 'UPDATE')"},
	},
	{
		name: "columns are matched by name", scripts: []string{view, recreateView},
		manual: "REVOKE SELECT ON v FROM PUBLIC; GRANT SELECT (a) ON v TO PUBLIC",
		want: []string{
			"has_column_privilege('public', 'v', 'a', 'SELECT')", "NOT has_column_privilege('public', 'v', 'b', 'SELECT')",
			"NOT has_column_privilege('public', 'v', 'added', 'SELECT')",
		},
	},
	{
		name: "renamed and released objects keep their privileges",
		scripts: []string{
			"CREATE TABLE t (a int, b int, c int); GRANT SELECT (c) ON t TO PUBLIC",
			"ALTER TABLE t RENAME a TO z; ALTER TABLE t DROP b; ALTER EXTENSION e DROP TABLE t; ALTER TABLE t RENAME TO u",
		},
		manual: "GRANT SELECT (a, b), INSERT ON t TO ann; REVOKE SELECT (c) ON t FROM PUBLIC",
		want: []string{
			"has_column_privilege('ann', 'u', 'z', 'SELECT')", "has_table_privilege('ann', 'u', 'INSERT')",
			"NOT has_column_privilege('public', 'u', 'c', 'SELECT')",
		},
		lost: []string{"public.t.b"},
	},
	{
		name: "grant options and grantors survive", scripts: []string{view, recreateView},
		manual: `GRANT UPDATE ON v TO bob WITH GRANT OPTION; SET ROLE bob; GRANT UPDATE ON v TO ann WITH GRANT OPTION;
			SET ROLE ann; GRANT UPDATE, UPDATE (b) ON v TO "A b"; RESET ROLE`,
		want: []string{
			`(SELECT relacl::text[] @> ARRAY['bob=w*/postgres', 'ann=w*/bob', '"A b"=w/ann'] FROM pg_class WHERE relname = 'v')`,
			`(SELECT attacl::text[] = ARRAY['"A b"=w/ann'] FROM pg_attribute WHERE attrelid = 'v'::regclass AND attname = 'b')`,
		},
	},
	{
		name: "the owner replaces a grantor that cannot grant", scripts: []string{view, recreateView},
		manual: `GRANT UPDATE ON v TO bob WITH GRANT OPTION; SET ROLE bob; GRANT UPDATE ON v TO ann; RESET ROLE;
			REVOKE USAGE ON SCHEMA public FROM PUBLIC`,
		want: []string{"has_table_privilege('ann', 'v', 'UPDATE')"},
	},
	{
		name: "a function with other arguments is the successor",
		scripts: []string{
			function(`"f("(int)`) + function("g(int)") + function("g(text)") + function("h(int)"),
			`DROP FUNCTION "f(", g(int), g(text);` + function(`"f("(text)`) + function("g(int, bool)") +
				function("g(text, bool)") + function("h(int, bool)"),
		},
		manual: `GRANT EXECUTE ON FUNCTION "f(", g(int), h TO ann`,
		want: []string{
			`has_function_privilege('ann', '"f("(text)', 'EXECUTE')`, "has_function_privilege('ann', 'g(int, bool)', 'EXECUTE')",
			"NOT has_function_privilege('ann', 'g(text, bool)', 'EXECUTE')", "has_function_privilege('ann', 'h(int)', 'EXECUTE')",
			"NOT has_function_privilege('ann', 'h(int, bool)', 'EXECUTE')",
		},
	},
	{
		name:    "removed objects are reported if they had manual changes",
		scripts: []string{view + function("f()") + function("g()"), "DROP FUNCTION f, g; DROP VIEW v; CREATE VIEW v AS SELECT 1 AS a"},
		manual:  "GRANT EXECUTE ON FUNCTION f TO ann; GRANT UPDATE (b) ON v TO ann",
		lost:    []string{"public.f()", "public.v.b"},
	},
	{
		name: "every kind of object keeps its owner and its privileges",
		scripts: []string{everyKind, `DROP TABLE s.t; DROP DOMAIN s.d; DROP TYPE s.c; DROP ROUTINE s.total(int), s.p; DROP SCHEMA s;
			DROP SERVER far; DROP FOREIGN DATA WRAPPER w; DROP LANGUAGE l;` + everyKind},
		manual: `ALTER SCHEMA s OWNER TO bob; ALTER TABLE s.t OWNER TO bob; ALTER DOMAIN s.d OWNER TO bob; ALTER TYPE s.c OWNER TO bob;
			ALTER ROUTINE s.total(int) OWNER TO bob; ALTER SERVER far OWNER TO bob; ALTER LANGUAGE l OWNER TO bob;
			GRANT CREATE ON SCHEMA s TO ann; GRANT USAGE ON SEQUENCE s.t_n_seq TO ann; REVOKE USAGE ON TYPE s.d, s.c FROM PUBLIC;
			REVOKE ALL ON ROUTINE s.total(int), s.p FROM PUBLIC; GRANT USAGE ON FOREIGN DATA WRAPPER w TO ann;
			GRANT USAGE ON FOREIGN SERVER far TO ann; REVOKE USAGE ON LANGUAGE l FROM PUBLIC`,
		want: []string{
			"has_schema_privilege('ann', 's', 'CREATE')", "has_sequence_privilege('ann', 's.t_n_seq', 'USAGE')",
			"NOT has_type_privilege('ann', 's.d', 'USAGE')", "NOT has_type_privilege('ann', 's.c', 'USAGE')",
			"NOT has_function_privilege('ann', 's.total(int)', 'EXECUTE')", "NOT has_function_privilege('ann', 's.p()', 'EXECUTE')",
			"has_foreign_data_wrapper_privilege('ann', 'w', 'USAGE')", "has_server_privilege('ann', 'far', 'USAGE')",
			"NOT has_language_privilege('ann', 'l', 'USAGE')",
			"(SELECT count(*) = 8 FROM pg_shdepend JOIN pg_database d ON d.oid = dbid " +
				"WHERE datname = current_database() AND refobjid = 'bob'::regrole AND deptype = 'o')",
		},
	},
}

// PostgreSQL 18 is the first version that loads an extension from a directory outside its installation.
func TestUpdateKeepsManualChanges(t *testing.T) {
	n := pgtest.StartPrimaryOf(t, 18)
	n.SQL(t, `DO $$ BEGIN CREATE ROLE ann; CREATE ROLE bob; CREATE ROLE "A b"; END $$`)
	for i, c := range updates {
		t.Run(c.name, func(t *testing.T) {
			database := fmt.Sprint("d", i)
			dir := filepath.Join(n.Dir, database)
			writeExtension(t, dir, c.scripts)
			n.SQL(t, "CREATE DATABASE "+database)
			conn, err := n.Sessions.ConnectTo(t.Context(), database)
			if err != nil {
				t.Fatal(err)
			}
			defer session.Close(conn)
			exec := func(sql string) {
				t.Helper()
				if _, err := conn.Exec(t.Context(), sql); err != nil {
					t.Fatalf("%s: %v", sql, err)
				}
			}
			exec(fmt.Sprintf(`SET extension_control_path = '%s'; SET SESSION AUTHORIZATION postgres; SET search_path = public;
				%s; CREATE EXTENSION e VERSION '0'; %s; RESET search_path`, dir, c.before, c.manual))
			var lost []string
			for version := 1; version < len(c.scripts); version++ {
				statement := fmt.Sprintf("ALTER EXTENSION e UPDATE TO '%d'", version)
				err := pgx.BeginFunc(t.Context(), conn, func(pgx.Tx) (err error) {
					lost, err = extension.Update(t.Context(), conn, "e", statement)
					return err
				})
				if err != nil {
					t.Fatalf("the update to version %d: %v", version, err)
				}
			}
			if diff := cmp.Diff(c.lost, lost); diff != "" {
				t.Errorf("the lost objects (-want +got):\n%s", diff)
			}
			exec("SET search_path = public")
			for _, expression := range append(c.want, "current_user = 'postgres'") {
				var ok bool
				if err := conn.QueryRow(t.Context(), "SELECT "+expression).Scan(&ok); err != nil || !ok {
					t.Errorf("after %s, %s returned %v, %v; want true", c.manual, expression, ok, err)
				}
			}
		})
	}
}

// writeExtension writes the extension e, whose versions are the indexes of scripts.
func writeExtension(t *testing.T, dir string, scripts []string) {
	t.Helper()
	files := map[string]string{"e.control": "", "e--0.sql": scripts[0]}
	for i, script := range scripts[1:] {
		files[fmt.Sprintf("e--%d--%d.sql", i, i+1)] = script
	}
	if err := os.MkdirAll(filepath.Join(dir, "extension"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, "extension", name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
