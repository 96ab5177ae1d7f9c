package catalog_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// After every kind of change, the very next plan with a cache must equal one without.
func TestCacheHidesNoDrift(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s := start(t, "autovacuum = off", "max_prepared_transactions = 2")
	c := s.parse(`
role "app" {}
role "other" {}
database "quiet" {}
database "shop" {
  schema "sales" { owner = "app" }
  grant {
    role       = "app"
    on         = "tables"
    schema     = "sales"
    privileges = ["select"]
  }
  grant {
    role       = "app"
    on         = "database"
    privileges = ["connect"]
  }
}`)
	s.apply(c)
	var logins []string
	cached := s.Server
	cached.Cache = new(catalog.Cache)
	cached.Connect = func(ctx context.Context, database string) (*pgx.Conn, error) {
		logins = append(logins, database)
		return s.Connect(ctx, database)
	}
	plan := func() string {
		logins = nil
		p, err := cached.Plan(t.Context(), c, nil)
		if err != nil {
			t.Fatal(err)
		}
		return script(p.Statements) + fmt.Sprint(p.Problems)
	}
	// settle reverts the drift and fills the cache. The server still has transactions, so only the activity counts.
	settle := func() {
		s.apply(c)
		pgtest.WaitFor(t, "a plan without a login to the databases", func() bool {
			if s.major >= 15 {
				s.exec("", "SELECT pg_current_xact_id()")
			}
			plan()
			return slices.Equal(logins, []string{""})
		})
	}
	in := func(conn *pgx.Conn, sql string) {
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
	const change = "ALTER SCHEMA sales OWNER TO other"
	open := s.session("shop")
	for _, step := range []struct {
		name   string
		change func()
	}{
		{"a session that has ended", func() { s.exec("shop", change) }},
		{"a session that was open before", func() { in(open, change) }},
		{"a new table", func() { s.exec("shop", "CREATE TABLE sales.t (); REVOKE ALL ON sales.t FROM app") }},
		{"a transaction that was running during the last plan", func() {
			in(open, "BEGIN; "+change)
			s.exec("", "SELECT pg_current_xact_id()")
			plan()
			in(open, "COMMIT")
		}},
		{"a prepared transaction", func() {
			s.exec("shop", "BEGIN; "+change+"; PREPARE TRANSACTION 'p'")
			plan()
			s.exec("shop", "COMMIT PREPARED 'p'")
		}},
		{"a reset of the statistics", func() {
			s.exec("shop", "SELECT pg_stat_reset()")
			plan()
			s.exec("shop", change)
			s.exec("shop", "SELECT pg_stat_reset()")
		}},
		{"a privilege, from another database", func() { s.exec("", "REVOKE CONNECT ON DATABASE shop FROM app") }},
		{"roles that swap names", func() {
			s.exec("", "ALTER ROLE app RENAME TO x; ALTER ROLE other RENAME TO app; ALTER ROLE x RENAME TO other")
		}},
		{"a session without statistics", func() {
			login, watcher := s.node.Session(), s.session("")
			login.LoginCache = new(session.LoginCache) // as another program
			conn, err := login.ConnectTo(t.Context(), "shop")
			if err != nil {
				t.Fatal(err)
			}
			in(conn, "SET track_counts = off")
			in(conn, change)
			session.Close(conn)
			pgtest.WaitFor(t, "the session to end", func() (ended bool) {
				const query = "SELECT count(*) = 0 FROM pg_stat_get_activity($1)"
				return watcher.QueryRow(t.Context(), query, conn.PgConn().PID()).Scan(&ended) == nil && ended
			})
		}},
		{"a database without statistics", func() {
			s.exec("", "ALTER DATABASE shop SET track_counts = off")
			plan()
			s.exec("shop", change)
		}},
	} {
		settle()
		before := plan()
		step.change()
		got, want := plan(), s.plan(c)
		if diff := cmp.Diff(script(want.Statements)+fmt.Sprint(want.Problems), got); diff != "" || got == before {
			t.Errorf("%s: the plan with a cache is %q (-without +with):\n%s", step.name, got, diff)
		}
	}
}

func TestCacheKeepsItsSession(t *testing.T) {
	s := start(t)
	c := s.parse(`role "app" { connection_limit = 5 }`)
	s.apply(c)
	logins := 0
	cached := s.Server
	cached.Cache = &catalog.Cache{KeepSession: true}
	defer cached.Cache.Reset()
	var latest *pgx.Conn
	cached.Connect = func(ctx context.Context, database string) (conn *pgx.Conn, err error) {
		logins++
		latest, err = s.Connect(ctx, database)
		return latest, err
	}
	check := func(when string, wantLogins, wantStatements int) {
		t.Helper()
		p, err := cached.Plan(t.Context(), c, nil)
		if err != nil || logins != wantLogins || len(p.Statements) != wantStatements {
			t.Fatalf("%s: %d logins, the plan %q, %v", when, logins, script(p.Statements), err)
		}
	}
	check("at first", 1, 0)
	s.exec("", "ALTER ROLE app CONNECTION LIMIT 6")
	check("after a manual change", 1, 1)

	pid := latest.PgConn().PID()
	s.exec("", fmt.Sprintf("SELECT pg_terminate_backend(%d)", pid))
	pgtest.WaitFor(t, "the session to end", func() bool { return latest.Ping(t.Context()) != nil })
	check("after a termination", 2, 1)

	cached.Cache.Reset()
	if !latest.IsClosed() {
		t.Error("Reset has left the session open")
	}
}
