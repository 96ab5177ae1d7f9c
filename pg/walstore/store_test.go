package walstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/replication"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	waitsForStore = "synchronous_standby_names = 'w'"
	// largeRecord spans several messages and segments.
	largeRecord = "SELECT pg_logical_emit_message(true, 'p', repeat('x', 2500000))::text"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, dir string) *Store {
	t.Helper()
	s, err := Open(dir)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// sourceOf returns a primary as a source whose standby is at the given position.
func sourceOf(t *testing.T, n *pgtest.Node, standby pg.LSN) Source {
	t.Helper()
	must(t, n.Slots.CreateSlot(t.Context(), "ram_w"))
	info := pg.NodeConninfo("127.0.0.1", n.Config.Port, pgtest.Replicator)
	info["application_name"] = "w"
	return Source{
		Conninfo: info, Password: pgtest.ReplicatorPassword, Slot: "ram_w", Limit: pg.GB, OnChange: func() {},
		SystemID: pgtest.Inspect(t, n).SystemID, Timeline: pgtest.Probe(t, n).Timeline,
		Retention: func() pg.WALRetention { return pg.WALRetention{From: standby} },
	}
}

// receive streams until stop is called. stop first waits until the store has confirmed all WAL of the primary.
func receive(t *testing.T, s *Store, n *pgtest.Node, src Source) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	awaitFreeSlot(t, n)
	running.Go(func() {
		if err := s.Receive(ctx, src); ctx.Err() == nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	return func() {
		t.Helper()
		pgtest.WaitFor(t, "the confirmation", func() bool {
			return t.Failed() || n.SQL(t, `SELECT count(*) FROM pg_stat_replication
				WHERE application_name = 'w' AND flush_lsn = pg_current_wal_flush_lsn()`) == "1"
		})
		cancel()
		running.Wait()
	}
}

func awaitFreeSlot(t *testing.T, n *pgtest.Node) {
	t.Helper()
	pgtest.WaitFor(t, "the slot", func() bool {
		return n.SQL(t, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'ram_w' AND active") == "0"
	})
}

func detach(t *testing.T, n *pgtest.Node) pg.LSN {
	t.Helper()
	n.Write(t, pgtest.DetachedFiles())
	return pgtest.Detach(t, n).LSN
}

// fetch lets a standby replay all WAL of a store.
func fetch(t *testing.T, n *pgtest.Node, s *Store) {
	t.Helper()
	listener, err := Listen(n.SocketDir(), 1, n.SystemUser())
	must(t, err)
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = s.Serve(t.Context(), conn) // the standby logs the error
		}
	}()
	files := pgtest.DetachedFiles()
	files.Managed += fmt.Sprintf("primary_conninfo = 'host=%s port=1'\n", n.SocketDir())
	n.Write(t, files)
	pgtest.WaitFor(t, "the stored WAL", func() bool { return pgtest.Probe(t, n).ReplayLSN == s.State().WAL.End })
	detach(t, n)
}

func TestStandbyContinuesWithStoredWALAcrossTimelines(t *testing.T) {
	t.Run("a promotion", func(t *testing.T) { continuesAcrossTimelines(t, 2, pgtest.Promote) })
	t.Run("decreasing switchpoints", func(t *testing.T) {
		if testing.Short() {
			t.Skip("integration test")
		}
		continuesAcrossTimelines(t, 3, pgtest.PromoteBeforeSwitchpoint)
	})
}

func continuesAcrossTimelines(t *testing.T, timeline pg.Timeline, promote func(*testing.T, *pgtest.Node)) {
	a, b := pgtest.Pair(t)
	c := a.StartStandby(t, "c")
	c.AwaitReplay(t, a)
	behind, s := detach(t, c), open(t, t.TempDir())

	stop := receive(t, s, a, sourceOf(t, a, behind))
	a.Write(t, pgtest.Files(waitsForStore))
	a.SQL(t, largeRecord)
	a.SQL(t, "SELECT pg_switch_wal()::text")
	a.SQL(t, "INSERT INTO public.t VALUES (20)")
	b.AwaitReplay(t, a)
	detach(t, b)
	a.SQL(t, "INSERT INTO public.t VALUES (300)") // abandoned by the promotion
	a.SQL(t, largeRecord)
	stop()

	promote(t, b)
	b.SQL(t, "INSERT INTO public.t VALUES (4000)")
	receive(t, s, b, sourceOf(t, b, behind))()
	s = open(t, s.dir)
	if wal := s.State().WAL; !wal.Complete() || wal.Timeline() != timeline {
		t.Fatalf("after a restart, the store has %+v", wal)
	}
	fetch(t, c, s)
	if sum := c.SQL(t, "SELECT sum(n) FROM public.t"); sum != "4021" {
		t.Errorf("the rows add up to %s, want 4021", sum)
	}

	fresh := open(t, t.TempDir())
	receive(t, fresh, b, sourceOf(t, b, behind))()
	if wal := fresh.State().WAL; !wal.Continues(1, behind) {
		t.Errorf("a new store has %+v, which does not continue at %s", wal, behind)
	}
}

func TestFailuresOfAStore(t *testing.T) {
	a := pgtest.StartPrimary(t)
	standby, size := pgtest.Probe(t, a).LSN, pg.LSN(pgtest.Inspect(t, a).SegmentSize)
	src := sourceOf(t, a, standby)
	for range 3 {
		a.SQL(t, "SELECT pg_switch_wal()::text")
		a.SQL(t, "SELECT pg_logical_emit_message(true, 'p', repeat('x', 500))::text")
	}
	filled := func(t *testing.T) *Store {
		s := open(t, t.TempDir())
		receive(t, s, a, src)()
		return s
	}
	overwrite := func(s *Store, at pg.LSN) error {
		f, err := os.OpenFile(segmentPath(s.dir, at-at%size), os.O_WRONLY, 0)
		if err == nil {
			_, err = f.WriteAt([]byte("damage"), int64(at%size))
		}
		return errors.Join(err, f.Close())
	}
	for rule, damage := range map[string]func(*Store) error{
		"damage in the last record": func(s *Store) error { return overwrite(s, s.State().WAL.End-16) },
		"a missing segment":         func(s *Store) error { return os.Remove(segmentPath(s.dir, s.State().WAL.Start+size)) },
		"a missing control file":    func(s *Store) error { return os.Remove(s.dir + "/" + controlFile) },
		"damage and a power failure": func(s *Store) error {
			return errors.Join(s.writeFlushed(0), overwrite(s, s.State().WAL.Start+size+100))
		},
	} {
		t.Run(rule, func(t *testing.T) {
			s := filled(t)
			must(t, damage(s))
			if s = open(t, s.dir); s.State().WAL.Complete() {
				t.Fatalf("the store counts as complete: %+v", s.State())
			}
			receive(t, s, a, src)()
			if wal := open(t, s.dir).State().WAL; !wal.Complete() || !wal.Continues(1, standby) {
				t.Errorf("after the repair, the store has %+v", wal)
			}
		})
	}
	t.Run("a torn write after the end is not damage", func(t *testing.T) {
		s := filled(t)
		must(t, overwrite(s, s.State().WAL.End))
		if wal := open(t, s.dir).State().WAL; !wal.Complete() || wal.End != s.State().WAL.End {
			t.Errorf("the store has %+v, want %+v", wal, s.State().WAL)
		}
	})
	t.Run("damage ends the stream", func(t *testing.T) {
		s := filled(t)
		must(t, overwrite(s, s.State().WAL.Start+size+100))
		awaitFreeSlot(t, a)
		pgtest.WantError(t, s.Receive(t.Context(), src), ErrDamaged)
	})
	t.Run("a full store drops only WAL that is elsewhere", func(t *testing.T) {
		s, small := open(t, t.TempDir()), src
		small.Limit = pg.Bytes(3 * size)
		awaitFreeSlot(t, a)
		pgtest.WantError(t, s.Receive(t.Context(), small), ErrFull)
		if wal := s.State().WAL; !wal.Continues(1, standby) {
			t.Errorf("the store has %+v, which does not continue at %s", wal, standby)
		}
		archived := s.State().WAL.End
		small.Retention = func() pg.WALRetention { return pg.WALRetention{Elsewhere: archived} }
		receive(t, s, a, small)()
	})
	t.Run("a read error in a transfer is not damage", func(t *testing.T) {
		s := filled(t)
		wal := s.State().WAL
		send := func() error {
			x := sender{store: s, control: s.current(), client: pgproto3.NewBackend(nil, io.Discard)}
			return x.sendWAL(x.newCursor(wal.Start), wal.End)
		}
		path := segmentPath(s.dir, wal.Start+size)
		must(t, errors.Join(os.Rename(path, path+".away"), os.Mkdir(path, 0o700)))
		pgtest.WantError(t, send(), syscall.EISDIR)
		must(t, errors.Join(os.Remove(path), os.Rename(path+".away", path)))
		must(t, send())
		must(t, os.Remove(path))
		pgtest.WantError(t, send(), ErrDamaged)
	})
	t.Run("pruning counts as waiting for the disk", func(t *testing.T) {
		s, slow, busy := filled(t), src, false
		slow.Retention = func() (r pg.WALRetention) {
			busy = !s.busySince.IsZero()
			return r
		}
		if must(t, s.newReceiver(slow, io.Discard).maintain()); !busy || s.State().BusyFor != 0 {
			t.Errorf("busy while pruning: %t; afterwards for %s", busy, s.State().BusyFor)
		}
	})
	t.Run("remote_apply is not confirmed", func(t *testing.T) {
		s := open(t, t.TempDir())
		defer receive(t, s, a, src)()
		pgtest.WaitFor(t, "a flush position without a replay position", func() bool {
			return a.SQL(t, "SELECT count(flush_lsn) FROM pg_stat_replication WHERE replay_lsn IS NULL") == "1"
		})
	})
	t.Run("a second connection is refused", func(t *testing.T) {
		s := open(t, t.TempDir())
		defer receive(t, s, a, src)()
		pgtest.WaitFor(t, "the stream", func() bool { return s.State().Streaming })
		if err := open(t, t.TempDir()).Receive(t.Context(), src); !replication.SlotInUse(err) {
			t.Errorf("got %v, want an error for an active slot", err)
		}
	})
}
