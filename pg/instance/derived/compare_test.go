package derived_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/pgtest"
)

// servers have the same objects in the schema s. Only from has rows.
type servers struct{ from, to *pgtest.Node }

// create replaces the schema s, and compares it. In definitions, IS_NEW is true only on the new server.
func (s servers) create(t *testing.T, definitions, rows string) derived.Findings {
	t.Helper()
	const reset = "ALTER DATABASE postgres RESET ALL; DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; SET search_path = s;"
	setUp(t, s.from, reset+strings.ReplaceAll(definitions, "IS_NEW", "false")+";"+rows)
	setUp(t, s.to, reset+strings.ReplaceAll(definitions, "IS_NEW", "true"))
	return findings(t, s.from, s.to, time.Hour)
}

func TestOnlyWhatWasCheckedPasses(t *testing.T) {
	t.Parallel()
	const setting = "bytea_output = escape"
	s := servers{pgtest.StartPrimaryOf(t, 15, setting), pgtest.StartPrimaryOf(t, 18, setting)}
	t.Run("an operator class must be known to be safe", s.testClasses)
	t.Run("a row that only the new version rejects is a problem", s.testRejections)
	t.Run("correct objects are no problem", s.testCorrectObjects)
	t.Run("skipped kinds are named", s.testSkippedKinds)
	t.Run("a repair has the formats of the database", s.testFormats)
	t.Run("the time zones of the database and its roles apply", s.testTimeZones)
}

func (s servers) testClasses(t *testing.T) {
	found := s.create(t, `CREATE EXTENSION ltree; CREATE EXTENSION citext; CREATE EXTENSION btree_gist;
		CREATE TYPE mood AS ENUM ('calm'); CREATE TYPE person AS (name citext);
		CREATE OPERATOR CLASS int4_ops FOR TYPE int USING hash AS OPERATOR 1 =, FUNCTION 1 hashint4(int);
		CREATE TABLE t (n int PRIMARY KEY, path ltree, names citext[], who person, tags text[], m mood, during tsrange,
		  f float8, EXCLUDE USING gist (n WITH =, during WITH &&), CONSTRAINT floats EXCLUDE USING gist (f WITH =));
		CREATE INDEX ON t USING gin (tags); CREATE INDEX ON t (m) INCLUDE (path); CREATE INDEX ON t (nlevel(path));
		CREATE INDEX second ON t USING gist (n, path); CREATE INDEX partial ON t USING gist (path) WHERE n > 0;
		CREATE INDEX elements ON t USING gin (names); CREATE INDEX fields ON t (who);
		CREATE INDEX hashed ON t USING hash ((tags::citext[])); CREATE INDEX namesake ON t USING hash (n s.int4_ops)`,
		"INSERT INTO t VALUES (1, 'a.b')")
	const unknown = "index uncheckable: operator class not known to be safe: "
	wantFindings(t, found, map[string]string{
		"second": unknown + "gist_ltree_ops", "partial": unknown + "gist_ltree_ops", "elements": unknown + "array_ops",
		"fields": unknown + "record_ops", "hashed": unknown + "array_ops", "namesake": unknown + "int4_ops",
		"floats": unknown + "gist_float8_ops",
	})
	for _, index := range found.Suspects {
		statement, _, _ := strings.Cut(strings.TrimPrefix(index.Remedy(), "run "), " in database")
		s.from.SQL(t, statement)
		if err := derived.Verify(t.Context(), connect(t, s.from), index); err != nil {
			t.Errorf("after %s: %v", statement, err)
		}
	}
}

func (s servers) testRejections(t *testing.T) {
	found := s.create(t, `CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
		  AS 'BEGIN RETURN n / (NOT IS_NEW OR n <> 40)::int; END';
		CREATE FUNCTION g(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
		  AS 'BEGIN IF IS_NEW THEN RETURN removed(); END IF; RETURN n; END';
		CREATE TABLE t (n int CONSTRAINT checked CHECK (f(n) > 0), stored int GENERATED ALWAYS AS (f(n)) STORED,
		  required bool NOT NULL GENERATED ALWAYS AS (nullif(IS_NEW AND n = 40, true)) STORED);
		CREATE INDEX expression ON t (f(n)); CREATE INDEX predicate ON t (n) WHERE f(n) > 0;
		CREATE INDEX missing ON t (g(n)); CREATE INDEX spared ON t (f(n)) WHERE n <> 40;
		CREATE STATISTICS own ON f(n) FROM t;
		CREATE TABLE p (n int) PARTITION BY RANGE (f(n)); CREATE STATISTICS inherited ON f(n) FROM p;
		CREATE TABLE leaf PARTITION OF p FOR VALUES FROM (0) TO (100)`,
		"INSERT INTO t SELECT generate_series(1, 50); INSERT INTO p SELECT n FROM t")
	const rejects = " rejects ctid (0,40): SQLSTATE 22012"
	wantFindings(t, found, map[string]string{
		"expression": "index" + rejects, "predicate": "index" + rejects, "leaf": "partition" + rejects,
		"t.checked": "check constraint" + rejects, "t.stored": "generated column" + rejects,
		"t.own": "statistics object" + rejects, "leaf.inherited": "statistics object" + rejects,
		"t.required": "generated column rejects ctid (0,40): violated constraint",
		"missing":    "index rejects ctid (0,1): function removed() does not exist",
	})
}

func (s servers) testCorrectObjects(t *testing.T) {
	found := s.create(t, `CREATE TABLE codes (n int);
		CREATE FUNCTION known(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE s.codes)';
		CREATE TABLE t (n int CONSTRAINT lookup CHECK (known(n)), CHECK (tableoid = 't'::regclass AND t IS NOT NULL),
		  own bool GENERATED ALWAYS AS (tableoid = 't'::regclass) STORED);
		CREATE TABLE legacy AS SELECT 0 AS n; ALTER TABLE legacy ADD CHECK (n > 0) NOT VALID`,
		"INSERT INTO codes VALUES (1); INSERT INTO t VALUES (1)")
	wantFindings(t, found, map[string]string{
		"t.lookup": "check constraint unchecked: it reads a table, whose rows the rehearsal lacks",
	})
}

func (s servers) testSkippedKinds(t *testing.T) {
	s.create(t, `CREATE EXTENSION pg_buffercache; CREATE TABLE t (n int); CREATE MATERIALIZED VIEW m AS TABLE t;
		CREATE POLICY p ON t USING (n > 0); CREATE PUBLICATION p FOR TABLE t WHERE (n > 0);
		CREATE STATISTICS late ON abs(n) FROM t`, "")
	want := []string{
		"in database postgres, the results of materialized views (s.m), policies (s.t), row filters (s.t) were not " +
			"checked: test them on the new version",
		"statistics object postgres.s.t.late has not passed the check (no time was left for it): test it on the new version",
	}
	if diff := cmp.Diff(want, findings(t, s.from, s.to, 0).Warnings); diff != "" {
		t.Error(diff)
	}
}

func (s servers) testFormats(t *testing.T) {
	const asClient = "SET DateStyle = German; SET bytea_output = escape; SET extra_float_digits = 0;"
	found := s.create(t, `ALTER DATABASE postgres SET DateStyle = German; ALTER DATABASE postgres SET extra_float_digits = 0;
		CREATE EXTENSION amcheck;
		CREATE FUNCTION label(date, bytea, float8) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT concat($1, $2, $3)';
		CREATE TABLE t (d date, b bytea, f float8, l text GENERATED ALWAYS AS (label(d, b, f)) STORED);
		CREATE INDEX labels ON t (label(d, b, f))`, asClient+"INSERT INTO t VALUES ('2020-01-02', 'abc', 1 / 3::float8)")
	wantFindings(t, found, map[string]string{})
	unchecked := compare(t, s.from, s.to, 0)
	if err := derived.Verify(t.Context(), connect(t, s.from), unchecked["t.l"]); err != nil {
		t.Errorf("the column is correct, but: %v", err)
	}
	if err := derived.Rebuild(t.Context(), connect(t, s.from), unchecked["labels"]); err != nil {
		t.Fatal(err)
	}
	setUp(t, s.from, asClient+"SELECT s.bt_index_check('s.labels', true)")
}

// PostgreSQL 18 prefers the abbreviations of the session's time zone. Before, IST always meant Israel.
func (s servers) testTimeZones(t *testing.T) {
	const definitions = `%s SET timezone = 'Asia/Kolkata';
		CREATE FUNCTION local_day(timestamptz) RETURNS date IMMUTABLE LANGUAGE sql AS 'SELECT $1::date';
		CREATE TABLE t (paid timestamptz, correct date GENERATED ALWAYS AS (local_day(paid)) STORED);
		CREATE INDEX days ON t (((paid AT TIME ZONE 'IST')::date))`
	const rows = "SET timezone = 'Asia/Kolkata'; INSERT INTO t VALUES ('2020-01-01 20:00+00')"
	wantFindings(t, s.create(t, fmt.Sprintf(definitions, "ALTER DATABASE postgres"), rows),
		map[string]string{"days": "index differs: 1 of 1 rows differ"})
	wantFindings(t, s.create(t, fmt.Sprintf(definitions, "CREATE ROLE india LOGIN; ALTER ROLE india"), rows),
		map[string]string{"days": "note uncheckable: under the new version, the results of this index depend on the " +
			"settings of role india, so that only another expression is right for all clients"})
}

func TestAVirtualColumnCanRejectARow(t *testing.T) {
	t.Parallel()
	s := servers{pgtest.StartPrimaryOf(t, 18), pgtest.StartPrimaryOf(t, 18)}
	found := s.create(t, `CREATE TABLE t (n int, fails int GENERATED ALWAYS AS (1 / (n - IS_NEW::int)),
		changes int GENERATED ALWAYS AS (n + IS_NEW::int), stays int GENERATED ALWAYS AS (n))`, "INSERT INTO t VALUES (1)")
	wantFindings(t, found, map[string]string{"t.fails": "virtual column rejects ctid (0,1): SQLSTATE 22012"})
	if len(found.Warnings) != 1 || !strings.Contains(found.Warnings[0], "postgres.s.t.changes") {
		t.Errorf("got the warnings %q, want one for the column that changes", found.Warnings)
	}
}
