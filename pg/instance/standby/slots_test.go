package standby_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// A transaction is always running, so decoding cannot build a snapshot of its own at the slot's restart position. The
// standby is cloned later, so it lacks the slot's WAL too.
func TestACopyOfALogicalSlotDeliversTheOutstandingChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	ctx, must := t.Context(), func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	a := pgtest.StartPrimary(t, "wal_level = logical")
	a.SQL(t, "CREATE TABLE public.t (what text)")
	a.SQL(t, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')::text")
	begin := func(what string) (commit func()) {
		conn, err := a.Session().Connect(ctx)
		must(err)
		must(conn.PgConn().Exec(ctx, "BEGIN; INSERT INTO public.t VALUES ('"+what+"')").Close())
		return func() { must(conn.PgConn().Exec(ctx, "COMMIT").Close()); must(conn.Close(ctx)) }
	}
	commit := begin("consumed")
	for _, next := range []string{"consumed", "consumed", "outstanding"} {
		a.SQL(t, "CHECKPOINT")
		previous := commit
		commit = begin(next)
		previous()
		a.SQL(t, "CHECKPOINT")
		a.SQL(t, "SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
	}
	commit()
	for range 2 {
		a.SQL(t, "SELECT pg_logical_emit_message(false, 'test', '')::text || pg_switch_wal()")
	}
	b := a.StartStandby(t, "b", "wal_level = logical")
	b.AwaitReplay(t, a)

	primary := pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(a.Config.Port)}
	source, err := standby.OpenSlotSource(ctx, b.Data, primary, pgtest.Password, pgtest.Inspect(t, a).SystemID, 1)
	must(err)
	defer source.Close()
	c, err := source.Copy(ctx, "cdc")
	must(err)
	b.MustStop(t)
	must(c.Install(b.Data))
	b.MustStart(t).AwaitReplay(t, a)
	pgtest.WaitFor(t, "the standby to stream", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	const size = 4 << 20
	other := filepath.Join(b.DataDir(), "pg_wal", pg.SegmentName(7, uint64(c.State.RestartLSN())/size, size))
	must(b.Data.User.WriteFile(other, nil)) // like the last segment of an earlier timeline
	server := pgtest.Probe(t, b)
	if copied, _ := server.LogicalSlot("cdc"); !server.LacksWALOf(copied) {
		t.Errorf("the copy at %s counts as usable, with WAL from %s", copied.RestartLSN, server.OldestWAL)
	}
	missing, _, err := standby.MissingWAL(ctx, b.Data, c.State.RestartLSN(), server)
	if must(err); len(missing) == 0 {
		t.Error("the standby has the slot's WAL already")
	}
	for _, number := range missing {
		must(source.FetchWAL(ctx, number, size))
	}
	must(os.Remove(other))
	original, _ := pgtest.Probe(t, a).LogicalSlot("cdc")
	must(b.Slots.AdvanceLogicalSlot(ctx, original, original.ConfirmedLSN))

	pgtest.Promote(t, b)
	changes := b.SQL(t, "SELECT coalesce(string_agg(data, ' '), '') FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
	if !strings.Contains(changes, "outstanding") || strings.Contains(changes, "consumed") {
		t.Errorf("got %q, want only the outstanding row", changes)
	}
}

func TestASlotThatPostgreSQLHasSynchronizedBecomesAnOrdinaryOne(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	a := pgtest.StartPrimaryOf(t, 18, "wal_level = logical", "autovacuum = off")
	b := a.StartStandby(t, "b", "wal_level = logical", "hot_standby_feedback = on")
	login := pg.Conninfo{"dbname": "postgres", "user": pg.Superuser, "password": pgtest.Password}
	b.SQL(t, "ALTER SYSTEM SET primary_conninfo = $$"+b.SQL(t, "SHOW primary_conninfo")+" "+login.String()+"$$")
	b.MustStop(t)
	b.MustStart(t)
	a.SQL(t, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput', failover => true)::text")
	const flags = "SELECT coalesce(max(concat(synced, failover)), '') FROM pg_replication_slots WHERE slot_name = 'cdc' AND NOT temporary"
	pgtest.WaitFor(t, "the synchronized slot", func() bool {
		a.SQL(t, "SELECT pg_log_standby_snapshot()::text")
		a.SQL(t, "SELECT pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())::text")
		b.AwaitReplay(t, a)
		b.SQL(t, "SELECT pg_sync_replication_slots()::text")
		return b.SQL(t, flags) == "tt"
	})
	b.MustStop(t)
	if got := b.MustStart(t).SQL(t, flags); got != "ft" {
		t.Errorf("got the flags %q for synced and failover, want ft", got)
	}
}
