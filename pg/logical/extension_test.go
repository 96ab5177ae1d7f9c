package logical_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// extensionScript has the kinds of tables that PostGIS, its topology and pg_partman have.
const extensionScript = `CREATE SCHEMA kit;
CREATE TABLE kit.units (id int PRIMARY KEY);
INSERT INTO kit.units VALUES (1);
SELECT pg_extension_config_dump('kit.units', 'WHERE id > 100');
CREATE TABLE kit.layers (id serial PRIMARY KEY, unit int REFERENCES kit.units, last_run int);
SELECT pg_extension_config_dump('kit.layers', '');
SELECT pg_extension_config_dump('kit.layers_id_seq', '');
CREATE TABLE kit.watched (relation oid);
CREATE TABLE kit.rules (name text);
INSERT INTO kit.rules VALUES ('built in')`

// timerScript is like that of pg_cron, which can exist in only one database.
const timerScript = `DO $$ BEGIN IF current_database() <> 'shop' THEN RAISE 'only in shop'; END IF; END $$;
CREATE SCHEMA timer;
CREATE TABLE timer.jobs (id serial PRIMARY KEY, owner name);
ALTER TABLE timer.jobs ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON timer.jobs USING (owner = current_user);
SELECT pg_extension_config_dump('timer.jobs', '');
SELECT pg_extension_config_dump('timer.jobs_id_seq', '');
CREATE FUNCTION public."Schedule"(job text) RETURNS int LANGUAGE sql AS 'SELECT 1'`

// TestExtensions needs PostgreSQL 18 on both sides, which finds extensions outside its installation.
func TestExtensions(t *testing.T) {
	dir := testenv.TempDir(t)
	if err := os.Mkdir(filepath.Join(dir, "extension"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"kit.control": "default_version = '1'", "kit--0.sql": extensionScript, "kit--1.sql": extensionScript,
		"timer.control": "default_version = '1'", "timer--1.sql": timerScript,
	} {
		if err := os.WriteFile(filepath.Join(dir, "extension", name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	servers := migrationtest.Start(t, 18, 18, "extension_control_path = '$system:"+dir+"'", "idle_replication_slot_timeout = '1h'")
	runCases(t, servers, []testCase{
		{"each table of an extension is equal or named", testExtensionTables},
		{"all tables without OIDs are copied if the extension keeps its version", testSameExtension},
		{"an extension stays behind with its tables", testExtensionStaysBehind},
	})
}

// createExtension creates a version of the extension kit on the origin. The cluster gets version 1.
func (f *fixture) createExtension(version string) {
	f.asAdmin(f.Origin, "CREATE EXTENSION kit SCHEMA public VERSION '"+version+"'", "GRANT USAGE ON SCHEMA kit TO app",
		"GRANT ALL ON ALL TABLES IN SCHEMA kit TO app", "GRANT ALL ON ALL SEQUENCES IN SCHEMA kit TO app")
	f.onOrigin("INSERT INTO kit.units VALUES (101)", "INSERT INTO kit.layers (unit) VALUES (101)")
}

func testExtensionTables(t *testing.T, f *fixture) {
	f.createExtension("0")
	f.onOrigin("INSERT INTO kit.rules VALUES ('added')", "INSERT INTO kit.units VALUES (2)")
	findings := f.inspect()
	wantLines(t, findings.Blockers, []string{`"rows of table kit.rules"`}, []string{`"rows of table kit.units"`})
	wantLines(t, findings.Warnings, []string{"idle_replication_slot_timeout"})
	if len(findings.Blockers) != 2 {
		t.Errorf("the blockers are %q", findings.Blockers)
	}

	f.start()
	wantLines(t, f.compare(), []string{"table kit.rules has 2 rows"}, []string{"table kit.units has 3 rows"})
	f.onOrigin("DELETE FROM kit.rules WHERE name = 'added'", "DELETE FROM kit.units WHERE id = 2")
	// The configuration tables are copied again, so the extension's maintenance is no obstacle.
	f.onOrigin("UPDATE kit.layers SET last_run = 1")
	f.wantEqual()
	f.onOrigin("UPDATE kit.rules SET name = 'changed'")
	pgtest.WantError(t, f.drain(), nil, "table kit.rules")
	f.onOrigin("UPDATE kit.rules SET name = 'built in'", "INSERT INTO kit.layers (unit) VALUES (1)")
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)

	// The way back carries the changes of a maintenance too, but no new row.
	f.onCluster("UPDATE kit.layers SET last_run = nullif(id, 1)", "INSERT INTO kit.units VALUES (102)")
	pgtest.WantError(t, f.drain(), nil, "table kit.units")
	f.onCluster("DELETE FROM kit.units WHERE id = 102")
	f.cutOver(logical.OnOrigin)
	f.CheckEqual(t)
}

func testSameExtension(t *testing.T, f *fixture) {
	f.createExtension("1")
	f.asAdmin(f.Origin, "ALTER TABLE kit.rules OWNER TO app")
	f.onOrigin("INSERT INTO kit.rules VALUES ('added')")
	f.onOrigin("INSERT INTO kit.watched VALUES ('kit.rules'::regclass)") // the cluster would give that table another OID
	findings := f.inspect()
	wantLines(t, findings.Warnings, []string{"superuser gets extension kit"})
	wantLines(t, findings.Blockers, []string{`"rows of table kit.watched"`})
	if len(findings.Blockers) != 1 {
		t.Error(findings.Blockers)
	}
	f.onOrigin("DELETE FROM kit.watched")
	f.start()
	f.onOrigin("DELETE FROM kit.rules WHERE name = 'built in'")
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)
}

func testExtensionStaysBehind(t *testing.T, f *fixture) {
	const create = "CREATE EXTENSION timer SCHEMA public"
	// The migration's role cannot read the sequence.
	f.asAdmin(f.Origin, create, "GRANT USAGE ON SCHEMA timer TO app", "GRANT SELECT, UPDATE (owner) ON timer.jobs TO app",
		`REVOKE ALL ON FUNCTION public."Schedule" FROM PUBLIC`)
	blockers := f.inspect().Blockers
	wantLines(t, blockers, []string{"only in shop", `add "extension timer" to leave_behind`})
	if len(blockers) != 1 {
		t.Errorf("the blockers are %q", blockers)
	}
	f.m.LeaveBehind = []string{"extension timer"}
	if blockers := f.inspect().Blockers; len(blockers) > 0 {
		t.Error(blockers)
	}
	f.start()
	f.wantEqual()
	f.cutOver(logical.OnCluster)
	f.asAdmin(f.Cluster, create)
	f.cutOver(logical.OnOrigin)
}
