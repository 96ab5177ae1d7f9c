package instance_test

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

// acknowledged returns the highest position that a standby has reported to the primary as flushed.
func acknowledged(t *testing.T, a *pgtest.Node) pg.LSN {
	t.Helper()
	lsn, err := pg.ParseLSN(a.SQL(t, `SELECT coalesce(max(flush_lsn), '0/0')::text FROM pg_stat_replication`))
	if err != nil {
		t.Fatal(err)
	}
	return lsn
}

// startWriter inserts rows on a primary in the background until the test ends.
func startWriter(t *testing.T, a *pgtest.Node) {
	t.Helper()
	var stop atomic.Bool
	done := make(chan struct{})
	conn, err := a.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(done)
		defer conn.Close(context.Background())
		for !stop.Load() {
			if _, err := conn.Exec(context.Background(), "INSERT INTO public.t VALUES (2)"); err != nil {
				return
			}
		}
	}()
	t.Cleanup(func() { stop.Store(true); <-done })
}

// blockReplay makes replay on the standby wait for a query. The standby needs
// max_standby_streaming_delay = -1.
func blockReplay(t *testing.T, a, b *pgtest.Node) {
	t.Helper()
	conn, err := b.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	for _, statement := range []string{
		"SET application_name = 'a client'", "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM public.t",
	} {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	a.SQL(t, "DROP TABLE public.t")
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	pgtest.WaitFor(t, "a blocked replay", func() bool { return readWALReaders(t, b).Blocked })
}

func readWALReaders(t *testing.T, n *pgtest.Node) instance.WALReaders {
	t.Helper()
	r, err := n.ReadWALReaders(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestDetachedStandbyAcknowledgesNoWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	noDelayLimit := "max_standby_streaming_delay = -1"
	for name, prepare := range map[string]func(t *testing.T, a, b *pgtest.Node){
		"streaming": func(*testing.T, *pgtest.Node, *pgtest.Node) {},
		"paused replay": func(t *testing.T, _, b *pgtest.Node) {
			b.SQL(t, "SELECT pg_wal_replay_pause()")
			pgtest.WaitFor(t, "the pause", func() bool { return pgtest.Probe(t, b).ReplayPaused })
		},
		"blocked replay": blockReplay,
		"blocked replay, after the walreceiver has exited": func(t *testing.T, a, b *pgtest.Node) {
			blockReplay(t, a, b)
			if err := b.Data.Conf.Write(pgtest.DetachedFiles(noDelayLimit)); err != nil {
				t.Fatal(err)
			}
			if err := b.Process.Reload(); err != nil {
				t.Fatal(err)
			}
			pgtest.Kill(t, readWALReaders(t, b).Receiver, syscall.SIGTERM)
			pgtest.WaitFor(t, "no receiver", func() bool { return readWALReaders(t, b).Receiver == 0 })
		},
		"paused replay, after the walreceiver has exited": func(t *testing.T, a, b *pgtest.Node) {
			b.SQL(t, "SELECT pg_wal_replay_pause()")
			if err := b.Data.Conf.Write(pgtest.DetachedFiles(noDelayLimit)); err != nil {
				t.Fatal(err)
			}
			if err := b.Process.Reload(); err != nil {
				t.Fatal(err)
			}
			if pid := readWALReaders(t, b).Receiver; pid != 0 {
				guard.Signal(b.DataDir(), pid, syscall.SIGTERM) // the reload may have stopped it by now
			}
			pgtest.WaitFor(t, "no receiver", func() bool { return readWALReaders(t, b).Receiver == 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t, noDelayLimit)
			prepare(t, a, b)
			paused := pgtest.Probe(t, b).ReplayPaused
			startWriter(t, a)
			if err := b.Data.Conf.Write(pgtest.DetachedFiles(noDelayLimit)); err != nil {
				t.Fatal(err)
			}
			first := pgtest.Detach(t, b)
			if !first.AllWALRead || first.Timeline != 1 || first.LSN == 0 {
				t.Errorf("Detach returned %+v, want all WAL read and a position on timeline 1", first)
			}
			if got := acknowledged(t, a); got > first.LSN {
				t.Errorf("%s was acknowledged, but the standby reports %s", got, first.LSN)
			}
			pgtest.WaitFor(t, "WAL that the standby lacks", func() bool { return pgtest.Probe(t, a).LSN > first.LSN })
			time.Sleep(1500 * time.Millisecond) // longer than a walreceiver takes to restart
			if pid := readWALReaders(t, b).Receiver; pid != 0 {
				t.Errorf("a WAL receiver is running: %d", pid)
			}
			if again := pgtest.Detach(t, b); again != first {
				t.Errorf("the position changed from %+v to %+v", first, again)
			}
			server := pgtest.Probe(t, b)
			if server.LSN != first.LSN || !server.AllWALRead || server.ReplayPaused != paused {
				t.Errorf("Probe returned %+v, want the position from Detach and an unchanged pause state", server)
			}
		})
	}
}

func TestDetachedStandbyFollowsWhenReconfigured(t *testing.T) {
	a, b := pgtest.Pair(t)
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	pgtest.Detach(t, b)
	b.SetUpstream(t, a)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	startWriter(t, a)
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	first := pgtest.Detach(t, b)
	time.Sleep(300 * time.Millisecond)
	if again := pgtest.Detach(t, b); again != first {
		t.Errorf("the position changed from %+v to %+v", first, again)
	}
}

func TestRestartedStandbyReportsEndAfterReadingAllWAL(t *testing.T) {
	a, b := pgtest.Pair(t)
	b.SQL(t, "SELECT pg_wal_replay_pause()")
	a.SQL(t, "INSERT INTO public.t SELECT generate_series(1, 1000)")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "all WAL at the standby", func() bool { return pgtest.Probe(t, b).LSN >= end })
	want := pgtest.Probe(t, b).LSN
	pgtest.Kill(t, pgtest.Probe(t, b).PID, syscall.SIGKILL)
	pgtest.WaitClosed(t, "the server to exit", b.Process.Exited())
	b.Write(t, pgtest.DetachedFiles())
	b.MustStart(t)
	got := pgtest.Detach(t, b)
	for !got.AllWALRead {
		got = pgtest.Detach(t, b)
	}
	if diff := cmp.Diff(instance.DetachedEnd{LSN: want, Timeline: 1, AllWALRead: true}, got); diff != "" {
		t.Error(diff)
	}
	if server := pgtest.Probe(t, b); server.LSN != want || !server.AllWALRead {
		t.Errorf("Probe returned %+v, want the position from before the crash, and all WAL read", server)
	}
}

// The postmaster may be busy forking sessions for clients. Here it is stopped.
func TestDetachingDoesNotWaitForThePostmaster(t *testing.T) {
	a, b := pgtest.Pair(t)
	startWriter(t, a)
	postmaster := pgtest.Probe(t, b).PID
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	pgtest.Kill(t, postmaster, syscall.SIGSTOP)
	got := pgtest.Detach(t, b)
	pgtest.Kill(t, postmaster, syscall.SIGCONT)
	pgtest.WaitFor(t, "a new session that shows the postmaster's settings", func() bool { return b.SQL(t, "SHOW primary_conninfo") == "" })
	time.Sleep(300 * time.Millisecond) // three times the standby's retry interval
	if now := pgtest.Detach(t, b); now != got {
		t.Errorf("detached at %+v, then at %+v", got, now)
	}
}

func TestDetachedStandbyReconnects(t *testing.T) {
	a, b := pgtest.Pair(t)
	b.Write(t, pgtest.DetachedFiles())
	pgtest.Detach(t, b)
	if err := b.Data.Conf.Write(pgtest.StandbyFiles(a, "ram_b")); err != nil {
		t.Fatal(err)
	}
	if err := b.Replication.ReconnectUpstream(t.Context()); err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	pgtest.WantError(t, a.Replication.ReconnectUpstream(t.Context()), instance.ErrNotStandby)
}

func TestDetachErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	_, err := a.Replication.Detach(t.Context())
	pgtest.WantError(t, err, instance.ErrNotStandby)
	_, err = b.Replication.Detach(t.Context())
	pgtest.WantError(t, err, instance.ErrStillConfigured)
}

func TestCanceledDetachRestoresPauseState(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	_, b := pgtest.Pair(t)
	pid, err := strconv.Atoi(b.SQL(t, "SELECT pid::text FROM pg_stat_wal_receiver"))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil { // so that it does not exit when signaled
		t.Fatal(err)
	}
	defer syscall.Kill(pid, syscall.SIGCONT)
	b.Write(t, pgtest.DetachedFiles())
	// Detach pauses replay only if the walreceiver does not stream.
	pgtest.WaitFor(t, "a walreceiver that is stopping", func() bool {
		return b.SQL(t, "SELECT status FROM pg_stat_wal_receiver") == "stopping"
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	detached := make(chan error, 1)
	go func() {
		_, err := b.Replication.Detach(ctx)
		detached <- err
	}()
	pgtest.WaitFor(t, "the pause", func() bool { return b.SQL(t, "SELECT pg_is_wal_replay_paused()::text") == "true" })
	cancel()
	pgtest.WantError(t, <-detached, context.Canceled)
	if paused := b.SQL(t, "SELECT pg_is_wal_replay_paused()::text"); paused != "false" {
		t.Errorf("pg_is_wal_replay_paused() is %s, want false", paused)
	}
}

// A worker that waits for the primary does not reload its configuration, and would block the promotion.
func TestDetachEndsASlotSyncWorkerThatWaitsForThePrimary(t *testing.T) {
	a := pgtest.StartPrimaryOf(t, 18, "wal_level = logical")
	settings := []string{"wal_level = logical", "hot_standby_feedback = on", "sync_replication_slots = on"}
	conninfo := fmt.Sprintf("primary_conninfo = 'host=127.0.0.1 port=%d dbname=postgres user=%s password=''%s'''",
		a.Config.Port, pgtest.Replicator, pgtest.ReplicatorPassword)
	b := a.StartStandby(t, "b", append(settings, conninfo)...)
	awaitProcess := func(n *pgtest.Node, condition string) (pid int) {
		pgtest.WaitFor(t, "a process with "+condition, func() bool {
			pid, _ = strconv.Atoi(n.SQL(t, "SELECT coalesce(max(pid), 0) FROM pg_stat_activity WHERE "+condition))
			return pid != 0
		})
		return pid
	}
	pgtest.Kill(t, awaitProcess(a, "application_name LIKE '%slotsync worker'"), syscall.SIGSTOP)
	worker := awaitProcess(b, "backend_type = 'slotsync worker' AND wait_event ILIKE 'libpqwalreceiver%'")
	startup := awaitProcess(b, "backend_type = 'startup'")

	b.Write(t, pgtest.DetachedFiles(settings...))
	pgtest.Detach(t, b)
	pgtest.WaitFor(t, "the exit of the worker", func() bool { return syscall.Kill(worker, 0) != nil })
	if awaitProcess(b, "backend_type = 'startup'") != startup {
		t.Error("the standby has restarted")
	}
	pgtest.Promote(t, b)
}
