package recount_test

import (
	"fmt"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/instance/recount"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// start starts a server on which autovacuum is enabled, but does not run.
func start(t *testing.T, major int) (*pgtest.Node, recount.Server) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimaryOf(t, major, "autovacuum_naptime = '1d'")
	return n, recount.Server{Connect: n.Sessions.ConnectTo, Log: zerolog.New(zerolog.NewTestWriter(t))}
}

func exec(t *testing.T, s recount.Server, database, statements string) {
	t.Helper()
	conn, err := s.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(conn)
	if _, err := conn.Exec(t.Context(), "SET search_path = public;"+statements); err != nil {
		t.Fatal(err)
	}
}

func TestCountersAreRestoredAfterACrash(t *testing.T) {
	for _, major := range []int{pgtest.Major(t), 18} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			n, s := start(t, major)
			exec(t, s, "", `
				CREATE TABLE broken AS SELECT generate_series(1, 100) AS n;
				CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
				CREATE INDEX ON broken (f(n));
				CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1/0; END';
				CREATE TABLE "Updated" AS SELECT generate_series(1, 5000) AS n;
				UPDATE "Updated" SET n = 0;
				CREATE TABLE appended AS SELECT generate_series(1, 5000) AS n;
				CREATE TABLE settled AS SELECT generate_series(1, 5000) AS n;
				CREATE TABLE small AS SELECT generate_series(1, 50) AS n;
				CREATE TABLE stale AS SELECT 1 AS n;
				ANALYZE stale;
				INSERT INTO stale SELECT generate_series(1, 100);
				CREATE TABLE tolerant WITH (autovacuum_analyze_threshold = 500) AS SELECT generate_series(1, 400) AS n;
				CREATE INDEX ON tolerant (n);
				CREATE TABLE empty (n text);
				CREATE TABLE toasted AS SELECT string_agg(md5(i::text), '') FROM generate_series(1, 1000) i;
				CREATE TABLE exempt WITH (autovacuum_enabled = off) AS SELECT string_agg || 'x' FROM toasted;
				ANALYZE exempt`)
			n.SQL(t, "VACUUM public.settled")
			n.SQL(t, "CHECKPOINT")
			pgtest.Crash(t, n)
			n.MustStart(t)
			if _, err := s.Recount(t.Context()); err != nil {
				t.Fatal(err)
			}
			got := n.SQL(t, `SELECT string_agg(concat_ws(':', relname, pg_stat_get_dead_tuples(oid),
				pg_stat_get_analyze_count(oid), pg_stat_get_vacuum_count(oid), pg_stat_get_vacuum_count(reltoastrelid)),
				' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'`)
			const want = "Updated:5000:1:0:0 appended:0:1:1:0 broken:0:0:0:0 empty:0:0:0:0 exempt:0:0:0:0 " +
				"settled:0:1:0:0 small:0:0:0:0 stale:0:1:0:0 toasted:0:0:0:1 tolerant:0:0:0:0"
			if got != want {
				t.Errorf("dead rows, and runs of ANALYZE, VACUUM and VACUUM of TOAST:\n got %s\nwant %s", got, want)
			}
			if again, err := s.Recount(t.Context()); again != (recount.Result{}) || err != nil {
				t.Errorf("the second call returned %+v, %v; want no work", again, err)
			}
		})
	}
}

func TestTablesWithCompleteCountersAreLeftToAutovacuum(t *testing.T) {
	n, s := start(t, pgtest.Major(t))
	exec(t, s, "", `
		CREATE TABLE small AS SELECT generate_series(1, 50) AS n;
		CREATE TABLE large AS SELECT generate_series(1, 5000) AS n`)
	pgtest.WaitFor(t, "the counters", func() bool {
		return n.SQL(t, "SELECT sum(n_mod_since_analyze)::int FROM pg_stat_user_tables") == "5050"
	})
	if got, err := s.Recount(t.Context()); got != (recount.Result{}) || err != nil {
		t.Errorf("Recount returned %+v, %v; want no work", got, err)
	}
}

func TestRecountGivesWay(t *testing.T) {
	n, s := start(t, pgtest.Major(t))
	n.SQL(t, "CREATE DATABASE app")
	exec(t, s, "app", `
		CREATE TABLE slow AS SELECT generate_series(1, 100) AS n;
		CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
		CREATE INDEX ON slow (f(n));
		CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3600); END';
		CREATE TABLE later AS SELECT generate_series(1, 100) AS n;
		CREATE INDEX ON later (n)`)
	pgtest.Crash(t, n)
	n.MustStart(t)
	interrupt := func(conflict func(), want recount.Result) {
		t.Helper()
		done := make(chan struct{})
		var got recount.Result
		var err error
		go func() {
			defer close(done)
			got, err = s.Recount(t.Context())
		}()
		pgtest.WaitFor(t, "ANALYZE to run", func() bool {
			return n.SQL(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1"
		})
		conflict()
		pgtest.WaitClosed(t, "Recount to return", done)
		if got != want || err != nil {
			t.Errorf("Recount returned %+v, %v; want %+v", got, err, want)
		}
	}
	interrupt(func() { exec(t, s, "app", "SET lock_timeout = '1min'; ALTER TABLE slow ADD m int") },
		recount.Result{Done: 1, Postponed: 1})
	interrupt(func() { n.SQL(t, "DROP DATABASE app") }, recount.Result{Postponed: 1})
}
