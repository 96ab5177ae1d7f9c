package instance_test

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestPromotedStandbyAcceptsWritesAndReplaysAllWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, test := range map[string]struct {
		settings []string
		prepare  func(t *testing.T, a, b *pgtest.Node)
		detached bool
	}{
		"plain":    {nil, func(*testing.T, *pgtest.Node, *pgtest.Node) {}, false},
		"detached": {nil, func(*testing.T, *pgtest.Node, *pgtest.Node) {}, true},
		"the primary has just failed": {[]string{"wal_retrieve_retry_interval = '5s'"}, func(t *testing.T, a, b *pgtest.Node) {
			pgtest.Kill(t, pgtest.Probe(t, a).PID, syscall.SIGKILL)
			pgtest.WaitFor(t, "the end of streaming", func() bool { return readWALReaders(t, b).Receiver == 0 })
		}, false},
		"detached, and the primary has just failed": {[]string{"wal_retrieve_retry_interval = '5s'"}, func(t *testing.T, a, b *pgtest.Node) {
			pgtest.Kill(t, pgtest.Probe(t, a).PID, syscall.SIGKILL)
			pgtest.WaitFor(t, "the end of streaming", func() bool { return readWALReaders(t, b).Receiver == 0 })
		}, true},
		"paused replay": {nil, func(t *testing.T, a, b *pgtest.Node) {
			b.SQL(t, "SELECT pg_wal_replay_pause()")
			pgtest.WaitFor(t, "the pause", func() bool {
				a.SQL(t, "SELECT pg_switch_wal()::text") // before 14, replay pauses at the next record
				return readWALReaders(t, b).Event == "RecoveryPause"
			})
			a.SQL(t, "INSERT INTO public.t SELECT generate_series(1, 1000)")
			end := pgtest.Probe(t, a).LSN
			pgtest.WaitFor(t, "all WAL at the standby", func() bool { return pgtest.Probe(t, b).LSN >= end })
		}, true},
		"blocked replay":                     {[]string{"max_standby_streaming_delay = -1"}, blockReplay, true},
		"blocked replay, not detached":       {[]string{"max_standby_streaming_delay = -1"}, blockReplay, false},
		"replay waits for a stopped process": {nil, blockBarrier, false},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t, test.settings...)
			test.prepare(t, a, b)
			received := pgtest.Probe(t, b).LSN
			if test.detached {
				if err := b.Data.Conf.Write(pgtest.DetachedFiles(test.settings...)); err != nil {
					t.Fatal(err)
				}
				if got := pgtest.Detach(t, b); got.LSN < received || !got.AllWALRead {
					t.Errorf("detached at %+v, received %s", got, received)
				}
			}
			pgtest.Promote(t, b)
			server := pgtest.Probe(t, b)
			if server.Recovery || server.Timeline != 2 || server.SwitchPoint < received || server.SwitchPoint > server.LSN {
				t.Errorf("got %+v, want a primary on timeline 2 that branched off at or after %s", server, received)
			}
			if pgtest.Inspect(t, b).Standby {
				t.Error("standby.signal still exists")
			}
			t.Run("a second promotion does nothing", func(t *testing.T) {
				pgtest.Promote(t, b)
				if got := pgtest.Probe(t, b).Timeline; got != 2 {
					t.Errorf("got timeline %d, want 2", got)
				}
			})
		})
	}
}

func TestSlowPromotionKeepsReaders(t *testing.T) {
	_, b := pgtest.Pair(t, "recovery_end_command = 'sleep 1'")
	reader, err := b.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close(context.Background())
	if _, err := reader.Exec(t.Context(), "SET application_name = 'a client'; BEGIN; SELECT FROM public.t"); err != nil {
		t.Fatal(err)
	}
	pgtest.Promote(t, b)
	if _, err := reader.Exec(t.Context(), "SELECT FROM public.t; COMMIT"); err != nil {
		t.Errorf("the reader's transaction has ended: %v", err)
	}
}

// blockBarrier makes the startup process of b wait for a process that does not respond, as each promotion does on
// PostgreSQL 19.
func blockBarrier(t *testing.T, a, b *pgtest.Node) {
	if a.Data.Major < 15 {
		t.Skip("this version replays DROP DATABASE without a barrier")
	}
	a.SQL(t, "CREATE DATABASE dropped")
	stopProcess(t, b, "background writer")
	a.SQL(t, "DROP DATABASE dropped")
	pgtest.WaitFor(t, "the barrier", func() bool { return readWALReaders(t, b).Event == "ProcSignalBarrier" })
}

func TestInterruptedPromotionIsRepeated(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, after := range []time.Duration{0, 2 * time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 20 * time.Millisecond} {
		t.Run(after.String(), func(t *testing.T) {
			_, b := pgtest.Pair(t)
			if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
				t.Fatal(err)
			}
			detached := pgtest.Detach(t, b)
			pid := pgtest.Probe(t, b).PID
			if err := b.History.RecordStart(1, 2); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			done := make(chan error, 1)
			go func() { done <- b.Replication.Promote(ctx) }()
			time.Sleep(after)
			pgtest.Kill(t, pid, syscall.SIGKILL)
			<-done // the promotion may have succeeded or failed
			pgtest.WaitClosed(t, "the server to exit", b.Process.Exited())
			b.MustStart(t)
			pgtest.Promote(t, b)
			server := pgtest.Probe(t, b)
			if server.Recovery || server.Timeline != 2 || server.SwitchPoint < detached.LSN {
				t.Errorf("got %+v, want a primary on timeline 2 that branched off at or after %+v", server, detached)
			}
		})
	}
}

// The server is killed after PostgreSQL has removed standby.signal and before the new timeline begins. PostgreSQL runs
// restore_command between these steps, so that command sends the signal.
func TestPromotionKilledBeforeTimelineSwitch(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	const end = "{ kill -KILL $(head -n 1 postmaster.pid) $PPID; sleep 1; }"
	for name, test := range map[string]struct {
		setting string
		history bool // whether the history file has been written, which is PostgreSQL's next step
		begun   bool
	}{
		"before the history file is written": {"restore_command = 'test -e standby.signal || " + end + "; false'", false, false},
		"after the history file is written":  {"restore_command = 'test -e standby.signal || " + end + "; false'", true, false},
		"after the first record is written":  {"recovery_end_command = '" + end + "'", false, true},
	} {
		t.Run(name, func(t *testing.T) {
			_, b := pgtest.Pair(t, test.setting)
			b.Write(t, pgtest.DetachedFiles(test.setting))
			detached := pgtest.Detach(t, b)
			launch := func() {
				t.Helper()
				if err := errors.Join(b.History.RecordStart(1, 3), b.History.ReserveTimelines(3)); err != nil {
					t.Fatal(err)
				}
			}
			launch()
			if err := b.Replication.Promote(t.Context()); err == nil {
				t.Fatal("the promotion was not interrupted")
			}
			pgtest.WaitClosed(t, "the server to exit", b.Process.Exited())
			if pgtest.Inspect(t, b).Standby {
				t.Fatal("standby.signal still exists")
			}
			if test.history {
				text := fmt.Sprintf("1\t%s\tno recovery target specified\n", detached.LSN)
				if err := b.Programs.User.WriteFile(history.Path(b.Config.DataDir, 3), []byte(text)); err != nil {
					t.Fatal(err)
				}
			}
			config, err := b.Data.Conf.Read()
			if err != nil {
				t.Fatal(err)
			}
			config.Managed = pgtest.DetachedFiles().Managed
			b.Write(t, config)
			b.MustStart(t)
			server := pgtest.Probe(t, b)
			if server.Recovery == test.begun || !test.begun && server.Timeline != 1 {
				t.Errorf("the server restarted as %+v", server)
			}
			launch()
			pgtest.Promote(t, b)
			if server = pgtest.Probe(t, b); server.Timeline != 3 || server.SwitchPoint < detached.LSN {
				t.Errorf("promoted: %+v, detached at %+v", server, detached)
			}
		})
	}
}

func TestStandbyRestartsWithReservedTimelines(t *testing.T) {
	_, b := pgtest.Pair(t)
	if err := b.History.ReserveTimelines(4); err != nil {
		t.Fatal(err)
	}
	pgtest.Crash(t, b)
	b.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	if err := b.History.ReserveTimelines(4); err != nil {
		t.Fatal(err)
	}
	pgtest.Promote(t, b)
	if got := pgtest.Probe(t, b).Timeline; got != 4 {
		t.Errorf("got timeline %d, want 4", got)
	}
}

func TestPromotionOfStoppedServerFails(t *testing.T) {
	n := pgtest.NewPrimary(t)
	pgtest.WantError(t, n.Replication.Promote(t.Context()), nil, "promote")
}

// When two primaries fail shortly after each other, the standby must not appear to have
// diverged: it may be the only one that can be promoted.
func TestStandbyReportsTimelineAfterLosingPrimary(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	c := pgtest.New(t, "c").MustClone(t, a)
	b := pgtest.New(t, "b").MustClone(t, a)
	b.SetUpstream(t, a)
	b.MustStart(t)
	c.Write(t, pgtest.StandbyFiles(a, ""))
	c.MustStart(t)
	if err := c.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	a.AwaitSenders(t, 2)
	a.MustStop(t) // a clean shutdown sends all WAL to the standbys
	b.SetUpstream(t, c)
	pgtest.WaitFor(t, "streaming from the next primary", func() bool {
		s := pgtest.Probe(t, b)
		return s.Receiver.Streaming() && s.Receiver.Port == c.Config.Port
	})
	if err := c.Replication.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.SQL(t, "CREATE TABLE public.after AS SELECT 1 AS n")
	pgtest.WaitFor(t, "the table", func() bool { return b.SQL(t, "SELECT to_regclass('public.after') IS NOT NULL") == "true" })
	c.End(t)
	pgtest.WaitFor(t, "no receiver", func() bool { return readWALReaders(t, b).Receiver == 0 })
	if s := pgtest.Probe(t, b); s.Timeline != 2 {
		t.Errorf("the WAL ends at %s of timeline %d", s.LSN, s.Timeline)
	}
}
