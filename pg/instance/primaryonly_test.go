package instance_test

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestPrimaryOnly(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimary(t)
	session := func(database string, statements ...string) *pgx.Conn {
		t.Helper()
		config, err := n.Session().ConnConfig(pg.Superuser, database)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := pgx.ConnectConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close(context.Background()) })
		for _, s := range statements {
			if _, err := conn.Exec(t.Context(), s); err != nil {
				t.Fatalf("%s: %v", s, err)
			}
		}
		return conn
	}
	// On a busy machine, queries in databases that are not blocked may also time out.
	find := func(stuck int) (found pg.PrimaryOnly) {
		t.Helper()
		pgtest.WaitFor(t, "results from the other databases", func() bool {
			var err error
			found, err = n.Monitor.PrimaryOnly(t.Context())
			if err != nil && err.Error() == "timed out after 2s" {
				return false
			}
			if err != nil {
				t.Fatal(err)
			}
			failed := 0
			for _, d := range found.Databases {
				if d.Problem != "" {
					failed++
				}
			}
			return failed <= stuck
		})
		return found
	}
	if diff := cmp.Diff(pg.PrimaryOnly{}, find(0), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("a new server (-want +got):\n%s", diff)
	}

	session(pg.Database, "CREATE DATABASE app", "CREATE DATABASE closed ALLOW_CONNECTIONS false", "CREATE DATABASE stuck")
	session("app", "CREATE TABLE public.logged (x int)", `CREATE UNLOGGED TABLE public."Cache" AS SELECT generate_series(1, 1000) AS x`,
		"CREATE UNLOGGED TABLE public.locked AS SELECT 1 AS x", "CREATE TEMPORARY TABLE mine (x int)", "LISTEN news")
	session("app", "SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
	session("app", "BEGIN", "LOCK public.locked")
	want := pg.PrimaryOnly{
		Databases: []pg.PrimaryOnlyObjects{{
			Database: "app", TemporaryObjects: 1,
			UnloggedTables: []pg.UnloggedTable{{Name: `public."Cache"`, Size: 5 * 8 * pg.KB}, {Name: "public.locked"}},
		}},
		ListeningSessions: 1, LockingSessions: 1,
	}
	sizes := cmp.Comparer(func(a, b pg.Bytes) bool { return (a == 0) == (b == 0) })
	if diff := cmp.Diff(want, find(0), sizes); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	// Queries for the tables of this database will block.
	session("stuck", "BEGIN", "LOCK pg_class")
	want.Databases = append(want.Databases, pg.PrimaryOnlyObjects{Database: "stuck", Problem: "timed out after 2s"})
	if diff := cmp.Diff(want, find(1), sizes); diff != "" {
		t.Errorf("with an unresponsive database (-want +got):\n%s", diff)
	}
}
