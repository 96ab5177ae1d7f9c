package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/spec"
)

func TestProblemsAreFoundBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	to := targetFor(t, pgtest.Major(t), map[string]string{"shared_preload_libraries": "pg_stat_statements, absent"})
	if pgtest.Major(t) != 15 {
		t.Skip("optional: these problems are those of PostgreSQL 15")
	}
	n := pgtest.NewPrimary(t, "wal_level = logical", "max_prepared_transactions = 1").MustStart(t)
	h := upgrade.New(n.Data)
	rehearse := func() (upgrade.Rehearsal, error) {
		return h.Rehearse(t.Context(), upgrade.Target{Binaries: to.Binaries}, n.Sessions.ConnectTo, func(string) {})
	}

	t.Run("a release that precedes that of the cluster is named", func(t *testing.T) {
		first := pg.FirstWithColumnVersions(to.Binaries.Major)
		if pg.ParseRelease(to.Binaries.Version) >= first {
			t.Skip("optional: the new version supports " + pg.ColumnVersionOption)
		}
		// 15.20 stores this option when a column is added.
		exec(t, n, "CREATE TABLE public.versioned (added int)",
			"UPDATE pg_attribute SET attoptions = '{pg_attver=1}' WHERE attrelid = 'public.versioned'::regclass AND attnum = 1")
		defer exec(t, n, "DROP TABLE public.versioned")
		want := []string{"was released before", "pg_attver", "install PostgreSQL " + first.String() + " or later"}
		wantText(t, h.Check(t.Context(), to, n.Sessions.ConnectTo).Problems, want...)
		_, err := rehearse()
		wantText(t, []string{fmt.Sprint(err)}, want...)
	})

	t.Run("the copy has the settings of ALTER SYSTEM, and its lack of rows is no problem", func(t *testing.T) {
		exec(t, n, "ALTER SYSTEM SET timezone = 'Asia/Kolkata'")
		n.MustStop(t)
		exec(t, n.MustStart(t), "CREATE TABLE public.codes (n int PRIMARY KEY)", "INSERT INTO public.codes VALUES (1)",
			"CREATE FUNCTION public.known(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE public.codes)'",
			`CREATE TABLE public.paid (at timestamptz CHECK (extract(hour FROM at AT TIME ZONE 'IST') = 22),
				code int CHECK (public.known(code)), source oid GENERATED ALWAYS AS (tableoid) STORED)`,
			"INSERT INTO public.paid VALUES ('2020-01-01 20:00+00', 1)")
		r, err := rehearse()
		must(t, err)
		if len(r.Problems) != 1 || len(r.Suspects) != 1 {
			t.Fatalf("got %+v, want one problem and one suspect", r.Findings)
		}
		wantText(t, r.Problems, "postgres.public.paid.paid_at_check rejects")
		wantText(t, []string{r.Suspects[0].String()}, "paid_code_check", "it reads a table")
	})

	t.Run("the rehearsal shows each update of an extension, with its outcome", func(t *testing.T) {
		exec(t, n, "CREATE EXTENSION pg_stat_statements SCHEMA public", "CREATE EXTENSION hstore SCHEMA public VERSION '1.5'",
			"GRANT SELECT (blk_read_time) ON public.pg_stat_statements TO pg_monitor",
			"CREATE EXTENSION citext SCHEMA public", "UPDATE pg_extension SET extversion = '0.1' WHERE extname = 'citext'",
			"CREATE DATABASE twin TEMPLATE postgres")
		defer exec(t, n, "DROP DATABASE twin", "DROP EXTENSION pg_stat_statements, hstore, citext")
		pinned := []spec.Database{{Name: "twin", Extensions: []spec.Extension{{Name: "hstore", Version: "1.5"}}}}
		target := upgrade.Target{Binaries: to.Binaries, Databases: pinned}
		r, err := h.Rehearse(t.Context(), target, n.Sessions.ConnectTo, func(string) {})
		must(t, err)
		wantText(t, r.Updates, "hstore from version 1.5 to 1.8 in database postgres, and keeps")
		wantText(t, r.Updates, "citext from version 0.1", "in databases postgres, twin, which has failed", "no update path")
		wantText(t, r.Updates, "pg_stat_statements from version 1.10", "removes public.pg_stat_statements.blk_read_time")
		if len(r.Updates) != 3 {
			t.Errorf("got the updates %q, want only the expected ones", r.Updates)
		}
	})

	t.Run("the rehearsal finds a problem that the checks of pg_upgrade miss", func(t *testing.T) {
		exec(t, n, "CREATE VIEW public.checkpoints AS SELECT checkpoints_timed FROM pg_stat_bgwriter")
		_, err := rehearse()
		wantText(t, []string{fmt.Sprint(err)}, "checkpoints_timed does not exist",
			`VIEW "public.checkpoints" in database "postgres"`)
		wantFiles(t, n, "data")
	})

	t.Run("the rehearsal includes the checks of pg_upgrade", func(t *testing.T) {
		exec(t, n, "CREATE TABLE public.procedures (p regproc)")
		_, err := rehearse()
		wantText(t, []string{fmt.Sprint(err)}, "reg* data types", "public.procedures.p")
	})

	t.Run("check", func(t *testing.T) {
		space := filepath.Join(n.Dir, "space")
		must(t, n.SystemUser().MakeDir(space))
		exec(t, n, "CREATE TABLESPACE space LOCATION '"+space+"'", "CREATE EXTENSION adminpack",
			"CREATE DATABASE closed ALLOW_CONNECTIONS false",
			"ALTER SYSTEM SET old_snapshot_threshold = 10", "ALTER DATABASE closed SET force_parallel_mode = on",
			"SELECT pg_create_logical_replication_slot('events', 'pgoutput')::text",
			"SELECT pg_create_physical_replication_slot('barman')::text", "SELECT pg_replication_origin_create('loader')",
			"CREATE SUBSCRIPTION orders CONNECTION '' PUBLICATION p WITH (connect = false)")
		conn, err := n.Sessions.ConnectTo(t.Context(), "")
		must(t, err)
		defer conn.Close(t.Context())
		_, err = conn.Exec(t.Context(), "BEGIN; PREPARE TRANSACTION 'payment'")
		must(t, err)
		must(t, os.Mkdir(filepath.Join(space, "PG_18_1"), 0o700))

		found := h.Check(t.Context(), to, n.Sessions.ConnectTo)
		want := []string{
			"already has the directory PG_18_1", "ALTER SYSTEM RESET old_snapshot_threshold",
			"shared_preload_libraries needs the library absent", "database closed does not accept connections",
			"prepared transaction 'payment'", "slot events would be lost", "slot events has no consumer", "subscription orders would lose",
			"ALTER DATABASE closed RESET force_parallel_mode", "has the extension adminpack", "needs the library adminpack",
		}
		for _, text := range want {
			wantText(t, found.Problems, text)
		}
		wantText(t, found.Warnings, "physical replication slot barman")
		wantText(t, found.Warnings, "replication origin loader")
		if slices.ContainsFunc(found.Warnings, func(w string) bool { return strings.Contains(w, "origin pg_") }) {
			t.Errorf("got warnings %q, want none about the origin of the subscription", found.Warnings)
		}
		if len(found.Problems) != len(want) {
			t.Errorf("got problems %q, want only the expected ones", found.Problems)
		}
		to.Slots = []string{"events"}
		wantText(t, h.Check(t.Context(), to, n.Sessions.ConnectTo).Warnings, "slot events is created again")
		to.Binaries.Dir = n.Dir
		wantText(t, h.Check(t.Context(), to, nil).Problems, "needs pg_upgrade", "install the server and client packages")
	})
}
