package instance_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestDiagnose(t *testing.T) {
	settings := []string{"max_prepared_transactions = 2", "hot_standby_feedback = on", "wal_receiver_status_interval = 1"}
	a := pgtest.StartPrimary(t, settings...)
	b := pgtest.New(t, "b").MustClone(t, a)
	b.SetUpstream(t, a, settings...)
	b.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	filter := instance.RoleSettingFilter{Important: []string{"synchronous_commit"}, Other: []string{"datestyle"}, Roles: []string{"own"}}
	diagnose := func(t *testing.T, n *pgtest.Node) pg.Diagnostics {
		t.Helper()
		d, err := n.Monitor.Diagnose(t.Context(), filter)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	begin := func(t *testing.T, n *pgtest.Node, sql string) (pid string) {
		t.Helper()
		conn, err := n.Session().Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close(context.Background()) })
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(conn.PgConn().PID())
	}
	awaitHorizon := func(t *testing.T, kind pg.HorizonKind, name string) {
		t.Helper()
		pgtest.WaitFor(t, "a horizon of kind "+string(kind), func() bool {
			a.SQL(t, "SELECT pg_current_xact_id()::text")
			h, err := a.Horizon(t.Context(), 3)
			if err != nil {
				t.Fatal(err)
			}
			return h != nil && h.Kind == kind && (name == "" || h.Name == name)
		})
	}

	t.Run("a new cluster has no findings", func(t *testing.T) {
		for _, n := range []*pgtest.Node{a, b} {
			if d := diagnose(t, n); d.XID.Database == "" || d.XID.Overdue() || d.MultiXact.Overdue() ||
				d.ChecksumFailures != 0 || d.CommitWait != 0 {
				t.Errorf("Diagnose returned %+v, want no findings", d)
			}
		}
	})
	t.Run("a session holds the horizon", func(t *testing.T) {
		awaitHorizon(t, pg.HorizonSession, begin(t, a, "BEGIN; SELECT pg_current_xact_id()"))
	})
	t.Run("a prepared transaction holds the horizon", func(t *testing.T) {
		begin(t, a, "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'forgotten'")
		awaitHorizon(t, pg.HorizonPrepared, "forgotten")
		a.SQL(t, "ROLLBACK PREPARED 'forgotten'")
	})
	t.Run("a query on a standby holds the horizon", func(t *testing.T) {
		pid := begin(t, b, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
		awaitHorizon(t, pg.HorizonSlotFeedback, "")
		pgtest.WaitFor(t, "the standby names the session, and measures its time", func() bool {
			a.SQL(t, "SELECT pg_current_xact_id()::text") // the feedback may have had an older xmin than this session
			h, err := b.Horizon(t.Context(), 3)
			if err != nil {
				t.Fatal(err)
			}
			return h != nil && h.Kind == pg.HorizonSession && h.Name == pid && h.HeldFor > 50*time.Millisecond
		})
	})
	t.Run("role settings are selected and reset", func(t *testing.T) {
		begin(t, a, `CREATE ROLE own; CREATE ROLE "An App";
			ALTER ROLE ALL SET work_mem = '55MB'; ALTER ROLE ALL SET app.key = 'secret'; ALTER ROLE own SET app.pair = 'a=b';
			ALTER ROLE "An App" IN DATABASE postgres SET synchronous_commit = off; ALTER ROLE "An App" SET work_mem = '1MB';
			ALTER DATABASE postgres SET datestyle = 'German'`)
		got := diagnose(t, a).RoleSettings
		want := []pg.RoleSetting{
			{Scope: "ALTER ROLE ALL", Name: "work_mem", Value: "55MB"},
			{Role: "own", Scope: "ALTER ROLE own", Name: "app.pair", Value: "a=b"},
			{Role: "An App", Database: "postgres", Scope: `ALTER ROLE "An App" IN DATABASE postgres`, Name: "synchronous_commit", Value: "off"},
			{Database: "postgres", Scope: "ALTER DATABASE postgres", Name: "DateStyle", Value: "German"},
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatal(diff)
		}
		for _, s := range append(got, got[0]) {
			if err := a.Monitor.ResetRoleSetting(t.Context(), s); err != nil {
				t.Fatal(err)
			}
		}
		if left := diagnose(t, a).RoleSettings; len(left) > 0 {
			t.Errorf("after the reset: got %v, want no role settings", left)
		}
	})
	t.Run("a subscription is selected until it waits for standbys", func(t *testing.T) {
		a.SQL(t, "CREATE SUBSCRIPTION orders CONNECTION '' PUBLICATION p WITH (connect = false)")
		want := []pg.RoleSetting{
			{Database: "postgres", Scope: "ALTER SUBSCRIPTION orders", Name: "synchronous_commit", Value: "off", Subscription: true},
		}
		if diff := cmp.Diff(want, diagnose(t, a).RoleSettings); diff != "" {
			t.Error(diff)
		}
		a.SQL(t, "ALTER SUBSCRIPTION orders SET (synchronous_commit = on)")
		if left := diagnose(t, a).RoleSettings; len(left) > 0 {
			t.Errorf("got %v, want no settings", left)
		}
	})
	t.Run("a long value is truncated", func(t *testing.T) {
		begin(t, a, "SET ROLE own; ALTER ROLE own SET work_mem = '4MB"+strings.Repeat(" ", 2000)+"'")
		if got := diagnose(t, a).RoleSettings; len(got) != 1 || len(got[0].Value) != 1000 {
			t.Errorf("got %.1100v, want one value of 1000 characters", got)
		}
	})
	t.Run("multixacts increase the age of a database", func(t *testing.T) {
		begin(t, a, "CREATE TABLE public.shared AS SELECT 1 AS x")
		before := diagnose(t, a).MultiXact.Age
		for range 2 {
			begin(t, a, "BEGIN; SELECT FROM public.shared FOR SHARE")
		}
		if got := diagnose(t, a).MultiXact; got.Age != before+1 || got.FreezeMaxAge == 0 {
			t.Errorf("got %+v, want age %d", got, before+1)
		}
	})
	t.Run("the age of an invalid database is ignored", func(t *testing.T) {
		for limit, counts := range map[int]bool{-1: true, -2: false} {
			begin(t, a, fmt.Sprintf("UPDATE pg_database SET datfrozenxid = '3', datconnlimit = %d WHERE datname = 'template0'", limit))
			if got := diagnose(t, a).XID; (got.Database == "template0") != counts {
				t.Errorf("with datconnlimit %d: got %+v, want template0 only if the limit is -1", limit, got)
			}
		}
	})
	t.Run("a commit waits for a standby", func(t *testing.T) {
		a.Write(t, pgtest.Files(append(settings, "synchronous_standby_names = 'nobody'")...))
		conn, err := a.Session().Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(context.Background())
		stop := make(chan struct{})
		done := make(chan error)
		go func() { // commits succeed until the setting takes effect
			for {
				_, err := conn.Exec(t.Context(), "SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'test', '')")
				select {
				case <-stop:
					done <- err
					return
				default:
				}
			}
		}()
		pgtest.WaitFor(t, "a commit that waits during two checks", func() bool { return diagnose(t, a).CommitWait > 1 })
		close(stop)
		a.Write(t, pgtest.Files(settings...))
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if wait := diagnose(t, a).CommitWait; wait != 0 {
			t.Errorf("after the commit: CommitWait is %s, want 0", wait)
		}
	})
}

func TestDiagnoseMeasuresTheMembersOfMultixacts(t *testing.T) {
	n := pgtest.StartPrimary(t)
	// Each subtransaction locks the row more strongly than its parent, so every row gets a multixact with two members.
	n.SQL(t, "CREATE TABLE public.locked AS SELECT generate_series(1, 30000) AS id")
	n.SQL(t, "CREATE INDEX ON public.locked (id)")
	n.SQL(t, `DO $$ BEGIN
  PERFORM FROM public.locked FOR KEY SHARE;
  FOR i IN 1..30000 LOOP
    BEGIN PERFORM FROM public.locked WHERE id = i FOR UPDATE; RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN END;
  END LOOP;
END $$`)
	n.SQL(t, "CHECKPOINT")
	d, err := n.Monitor.Diagnose(t.Context(), instance.RoleSettingFilter{})
	if err != nil {
		t.Fatal(err)
	}
	// The first of the two files is full.
	want := n.SQL(t, "SELECT 2 * max((pg_stat_file('pg_multixact/members/' || name)).size) "+
		"FROM pg_ls_dir('pg_multixact/members') name")
	if pg.ParseRelease(n.SQL(t, "SHOW server_version")).Major() >= 19 {
		want = "0"
	}
	if got := fmt.Sprint(d.MultiXactMembers); got != want {
		t.Errorf("the members occupy %s bytes, want %s", got, want)
	}
}
