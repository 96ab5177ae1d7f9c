package instance_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

// The test edits the catalogs so that they are as if they had been replicated from another host.
func TestCheckDatabases(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, start := range map[string]func(*testing.T) *pgtest.Node{
		// pgtest.StartPrimaryOf prefers conda-forge's build of 15, which lacks ICU.
		"installed": func(t *testing.T) *pgtest.Node { return pgtest.StartPrimary(t) },
		"18":        func(t *testing.T) *pgtest.Node { return pgtest.StartPrimaryOf(t, 18) },
	} {
		t.Run(name, func(t *testing.T) {
			n := start(t)
			for _, statement := range []string{
				"CREATE COLLATION public.old (provider = icu, locale = 'und')",
				"CREATE COLLATION public.unused (provider = icu, locale = 'und', version = '1')",
				`CREATE COLLATION public.absent (locale = 'C')`,
				"CREATE TABLE public.t (a text COLLATE public.old UNIQUE, b text UNIQUE, c text COLLATE public.absent, n int)",
				"CREATE INDEX partial ON public.t (n) WHERE b < 'm' COLLATE public.old",
				"CREATE FUNCTION public.f() RETURNS language_handler LANGUAGE c AS 'plpgsql', 'plpgsql_call_handler'",
				"CREATE UNLOGGED TABLE public.u (id serial)",
				"CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'und'",
				"CREATE DATABASE lost",
			} {
				n.SQL(t, statement)
			}
			ignored := cmp.Options{
				cmpopts.EquateEmpty(), cmpopts.IgnoreFields(pg.DatabaseCheck{}, "CollationVersions"),
			}
			if diff := cmp.Diff(pg.DatabaseCheck{}, n.Monitor.CheckDatabases(t.Context(), true), ignored); diff != "" {
				t.Fatalf("the host that created the databases has findings:\n%s", diff)
			}

			actual := n.SQL(t, "SELECT collversion FROM pg_collation WHERE collname = 'old'")
			conn, err := n.Sessions.ConnectTo(t.Context(), "icu")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(t.Context())
			if _, err := conn.Exec(t.Context(), "CREATE TABLE public.d (n int UNIQUE, s text UNIQUE)"); err != nil {
				t.Fatal(err)
			}
			for _, statement := range []string{
				"UPDATE pg_collation SET collversion = '1' WHERE collname = 'old'",
				"UPDATE pg_collation SET collcollate = 'xx_XX.utf8', collctype = 'xx_XX.utf8' WHERE collname = 'absent'",
				"UPDATE pg_proc SET probin = '$libdir/absent' WHERE proname = 'f'",
				"UPDATE pg_database SET datcollversion = '2' WHERE datname = 'icu'",
				"UPDATE pg_database SET datcollate = 'xx_XX.utf8', datcollversion = NULL WHERE datname = 'lost'",
			} {
				n.SQL(t, statement)
			}
			want := pg.DatabaseCheck{Incompatibilities: []pg.Incompatibility{
				{Kind: pg.CollationChanged, Database: "icu", Recorded: "2", Actual: actual, IndexCount: 1, Indexes: []string{"public.d_s_key"}},
				{Kind: pg.LocaleMissing, Database: "lost"},
				{Kind: pg.LocaleMissing, Database: "postgres", Name: "public.absent"},
				{
					Kind: pg.CollationChanged, Database: "postgres", Name: "public.old", Recorded: "1", Actual: actual,
					IndexCount: 2, Indexes: []string{"public.partial", "public.t_a_key"},
				},
				{Kind: pg.LibraryMissing, Database: "postgres", Name: "$libdir/absent"},
			}}
			if diff := cmp.Diff(want, n.Monitor.CheckDatabases(t.Context(), false), ignored); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestCheckDatabasesSkipsUnchangedDatabasesButNotTheHost(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimary(t, "autovacuum = off", "log_connections = on")
	library := filepath.Join(filepath.Dir(n.DataDir()), "library.so")
	if err := n.SystemUser().WriteFile(library, nil); err != nil {
		t.Fatal(err)
	}
	for _, statement := range []string{
		"CREATE FUNCTION public.f() RETURNS language_handler LANGUAGE c AS 'plpgsql', 'plpgsql_call_handler'",
		"UPDATE pg_proc SET probin = '" + library + "' WHERE proname = 'f'",
		"CREATE DATABASE x TEMPLATE postgres", "CREATE DATABASE y", "CREATE DATABASE z",
		// The library of prewarming's function is not required.
		"CREATE FUNCTION pg_toast.g() RETURNS language_handler LANGUAGE c AS 'plpgsql', 'plpgsql_call_handler'",
		"UPDATE pg_proc SET probin = 'absent' WHERE proname = 'g'",
	} {
		n.SQL(t, statement)
	}
	check := func() (databases []string) {
		found := n.Monitor.CheckDatabases(t.Context(), false)
		if found.Error != "" {
			t.Fatal(found.Error)
		}
		for _, x := range found.Incompatibilities {
			databases = append(databases, x.Database)
		}
		return databases
	}
	logins := func() int {
		log, _ := os.ReadFile(n.Process.LogFile())
		return strings.Count(string(log), "database=x ") + strings.Count(string(log), "database=z ")
	}
	check()
	before := logins()
	if found := check(); before == 0 || logins() != before || found != nil {
		t.Errorf("%d logins, and then %d more with the findings %q", before, logins()-before, found)
	}
	if err := os.Remove(library); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"postgres", "x"}, check()); diff != "" {
		t.Errorf("after the library was removed:\n%s", diff)
	}
	conn, err := n.Sessions.ConnectTo(t.Context(), "z")
	if err == nil {
		defer conn.Close(t.Context())
		_, err = conn.Exec(t.Context(), "UPDATE pg_proc SET probin = 'absent' WHERE proname = 'plpgsql_validator'")
	}
	if diff := cmp.Diff([]string{"postgres", "x", "z"}, check()); diff != "" || err != nil {
		t.Errorf("after a change of a catalog: %v\n%s", err, diff)
	}
}

// Only a release with pg.DefectUnloggedSequences can fail this test.
func TestPromotionKeepsUnloggedSequenceInTablespace(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t, "allow_in_place_tablespaces = on")
	a.Write(t, pgtest.Files("allow_in_place_tablespaces = on"))
	pgtest.WaitFor(t, "the reload", func() bool {
		return a.Process.Reload() == nil && a.SQL(t, "SHOW allow_in_place_tablespaces") == "on"
	})
	a.SQL(t, "CREATE TABLESPACE other LOCATION ''") // both servers are on this host, and cannot share a location
	b.AwaitReplay(t, a)
	link := filepath.Join(b.DataDir(), "pg_tblspc", a.SQL(t, "SELECT oid::text FROM pg_tablespace WHERE spcname = 'other'"))
	if err := errors.Join(os.Rename(link, b.DataDir()+"-other"), os.Symlink(b.DataDir()+"-other", link)); err != nil {
		t.Fatal(err)
	}
	a.SQL(t, "CREATE DATABASE d TABLESPACE other")
	exec := func(n *pgtest.Node, statement string) {
		t.Helper()
		conn, err := n.Sessions.ConnectTo(t.Context(), "d")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	exec(a, "CREATE UNLOGGED TABLE public.u (id serial)")
	a.SQL(t, "CHECKPOINT")
	b.AwaitReplay(t, a)
	pgtest.Promote(t, b)
	exec(b, "INSERT INTO public.u DEFAULT VALUES")
}
