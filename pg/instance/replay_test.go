package instance_test

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

const walPage = 8192

// pausedWithBacklog returns a detached standby whose replay is paused before a record that spans many pages, and the
// position of a page in the middle of that record.
func pausedWithBacklog(t *testing.T) (b *pgtest.Node, middle pg.LSN) {
	t.Helper()
	a, b := pgtest.Pair(t)
	b.SQL(t, "SELECT pg_wal_replay_pause()")
	pgtest.WaitFor(t, "the pause", func() bool {
		a.SQL(t, "SELECT pg_switch_wal()::text") // before 14, replay pauses at the next record
		a.SQL(t, "INSERT INTO public.t VALUES (1)")
		return readWALReaders(t, b).Event == "RecoveryPause"
	})
	a.SQL(t, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 200000))::text")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "all WAL at the standby", func() bool { return pgtest.Probe(t, b).LSN >= end })
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	pgtest.Detach(t, b)
	if s := pgtest.Probe(t, b); !s.ReplayPending || s.DamagedUpTo != 0 {
		t.Fatalf("with paused replay: got %+v, want pending replay and no damage", s)
	}
	return b, end - end%walPage - 10*walPage
}

// zeroWAL overwrites the given number of pages of a node's WAL with zeros.
func zeroWAL(t *testing.T, n *pgtest.Node, at pg.LSN, pages int) {
	t.Helper()
	overwriteWAL(t, n, at, make([]byte, pages*walPage))
}

// overwriteWAL writes data into one segment of a node's WAL.
func overwriteWAL(t *testing.T, n *pgtest.Node, at pg.LSN, data []byte) {
	t.Helper()
	const size = 4 << 20
	anyTimeline := "????????" + pg.SegmentName(1, uint64(at/size), size)[8:]
	segments, _ := filepath.Glob(filepath.Join(n.DataDir(), "pg_wal", anyTimeline))
	if len(segments) == 0 {
		t.Fatalf("no segment contains %s", at)
	}
	f, err := os.OpenFile(segments[len(segments)-1], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(data, int64(at%size)); err != nil {
		t.Fatal(err)
	}
}

// replayAll returns the state of a standby at the end of its replay.
func replayAll(t *testing.T, n *pgtest.Node) (s pg.Server) {
	t.Helper()
	pgtest.WaitFor(t, "the end of replay", func() bool {
		if err := n.Replication.UnblockReplay(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		s = pgtest.Probe(t, n)
		return s.State == pg.ServerRunning && !s.Replaying()
	})
	return s
}

func TestProbeDistinguishesDamagedWALFromEndOfWAL(t *testing.T) {
	t.Run("intact", func(t *testing.T) {
		b, _ := pausedWithBacklog(t)
		if s := replayAll(t, b); s.ReplayLSN != s.LSN || s.DamagedUpTo != 0 {
			t.Errorf("got %+v, want all WAL replayed and no damage", s)
		}
		pgtest.Crash(t, b)
		if s := replayAll(t, b.MustStart(t)); s.DamagedUpTo != 0 {
			t.Errorf("after a restart: got %+v, want no damage", s)
		}
	})
	t.Run("a zeroed page", func(t *testing.T) {
		b, middle := pausedWithBacklog(t)
		received := pgtest.Probe(t, b).LSN
		zeroWAL(t, b, middle, 1)
		if s := replayAll(t, b); s.DamagedUpTo != received || s.ReplayLSN >= middle || !s.StuckAtDamage() {
			t.Errorf("want replay stuck at damage, with WAL up to %s; got %+v", received, s)
		}
		pgtest.Crash(t, b)
		if s := replayAll(t, b.MustStart(t)); s.DamagedUpTo+walPage < received || s.StuckAtDamage() {
			t.Errorf("received %s, after a restart: %+v", received, s)
		}
	})
	t.Run("a primary that was lost within a record", func(t *testing.T) {
		a, b := pgtest.Pair(t)
		receiver := readWALReaders(t, b).Receiver
		sender, err := strconv.Atoi(a.SQL(t, "SELECT pid::text FROM pg_stat_replication"))
		if err != nil {
			t.Fatal(err)
		}
		pgtest.Kill(t, receiver, syscall.SIGSTOP)
		within := pgtest.Probe(t, a).LSN + 2*walPage
		a.SQL(t, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 40000000))::text") // exceeds the socket buffers
		pgtest.WaitFor(t, "a part of the record to be sent", func() bool {
			return pgtest.Probe(t, a).Senders[0].SentLSN > within+32*walPage
		})
		pgtest.Kill(t, sender, syscall.SIGSTOP)
		pgtest.Kill(t, receiver, syscall.SIGCONT)
		pgtest.WaitFor(t, "that part to be received", func() bool { return pgtest.Probe(t, b).LSN > within })
		pgtest.Crash(t, a)
		if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
			t.Fatal(err)
		}
		pgtest.Detach(t, b)
		if s := replayAll(t, b); s.ReplayLSN >= s.LSN || s.DamagedUpTo != 0 {
			t.Errorf("got %+v, want replay to stop before the incomplete record, and no damage", s)
		}
	})
	t.Run("an incomplete last record after a restart", func(t *testing.T) {
		b, middle := pausedWithBacklog(t)
		pgtest.Crash(t, b)
		zeroWAL(t, b, middle, 20)
		if s := replayAll(t, b.MustStart(t)); s.DamagedUpTo != 0 || s.ReplayLSN >= middle {
			t.Errorf("got %+v, want replay to stop before the incomplete record, and no damage", s)
		}
	})
}

func TestProbeFindsDamageInAPageHeader(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for field, change := range map[string]struct {
		offset pg.LSN
		data   []byte
	}{"xlp_magic": {0, []byte{0, 0}}, "xlp_info": {2, []byte{0x81, 0x81}}, "xlp_tli": {4, []byte{0, 0, 0, 0}}} {
		t.Run(field, func(t *testing.T) {
			b, middle := pausedWithBacklog(t)
			overwriteWAL(t, b, middle+change.offset, change.data)
			if s := replayAll(t, b); s.DamagedUpTo != s.LSN || s.ReplayLSN >= middle {
				t.Errorf("got %+v, want replay to stop before the damaged page, and DamagedUpTo at the end of WAL", s)
			}
		})
	}
}

// After a restart PostgreSQL requests the segment that it cannot read, and reports its start as the received position.
func TestProbeFindsDamageAtTheStartOfASegment(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	const size = 4 << 20
	a, b := pgtest.Pair(t)
	a.SQL(t, "SELECT pg_switch_wal()::text")
	a.SQL(t, "INSERT INTO public.t VALUES (1)")
	begin := pgtest.Probe(t, a).LSN
	segment := begin - begin%size + size
	a.SQL(t, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 4400000))::text")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "all WAL at the standby", func() bool { return pgtest.Probe(t, b).LSN >= end })
	pgtest.Crash(t, a)
	restart := func() pg.Server {
		b.MustStart(t)
		pgtest.WaitFor(t, "a request for WAL", func() bool { return pgtest.Probe(t, b).LSN >= segment })
		return replayAll(t, b)
	}

	pgtest.Crash(t, b)
	zeroWAL(t, b, segment, 1)
	if s := restart(); s.LSN != segment || s.DamagedUpTo+walPage < end || s.StuckAtDamage() {
		t.Errorf("want damage up to about %s, with replay not stuck; got %+v", end, s)
	}

	pgtest.Crash(t, b)
	zeroWAL(t, b, segment, size/walPage)
	if s := restart(); s.LSN != segment || s.DamagedUpTo != 0 {
		t.Errorf("WAL that ends with a segment, within a record: %+v", s)
	}
}

func TestUnblockReplayTerminatesBlockingSessions(t *testing.T) {
	const wait = "max_standby_streaming_delay = -1"
	a, b := pgtest.Pair(t, wait, "max_standby_archive_delay = -1")
	blockReplay(t, a, b)
	if err := b.Data.Conf.Write(pgtest.DetachedFiles(wait, "max_standby_archive_delay = -1")); err != nil {
		t.Fatal(err)
	}
	pgtest.Detach(t, b)
	if s := replayAll(t, b); s.ReplayLSN != s.LSN || s.DamagedUpTo != 0 {
		t.Errorf("got %+v, want all WAL replayed and no damage", s)
	}
}

func TestBlocksReplayRecognizesBufferPin(t *testing.T) {
	if !instance.BlocksReplay("BufferPin", "BufferPin") || !instance.BlocksReplay("Buffer", "BufferCleanup") {
		t.Error("a wait for a pinned buffer is not recognized")
	}
	if instance.BlocksReplay("Buffer", "BufferExclusive") {
		t.Error("a brief wait for a content lock counts as blocked replay")
	}
}

func TestOnlyAnUnexplainedSleepCountsAsHung(t *testing.T) {
	for _, rule := range []struct {
		eventType, event, state string
		major                   int
		want                    pg.ReplayWait
	}{
		{"LWLock", "ControlFile", "S", 15, pg.ReplayWaitBusy},
		{"IPC", "BufferIO", "S", 15, pg.ReplayWaitBusy},
		{"IPC", "BufferIo", "S", 17, pg.ReplayWaitBusy},
		{"IO", "DataFileRead", "T", 15, pg.ReplayWaitHung},
		{"LWLock", "XactSLRU", "S", 15, pg.ReplayWaitHung},
		{"", "", "R", 14, pg.ReplayWaitBusy},
		{"", "", "S", 14, pg.ReplayWaitRestore},
		{"", "", "S", 15, pg.ReplayWaitHung},
	} {
		if got := instance.ReplayWaitOf(rule.eventType, rule.event, rule.state, rule.major); got != rule.want {
			t.Errorf("%+v: got %q", rule, got)
		}
	}
}

func TestProbeNamesTheReasonWhyReplayWaits(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for want, block := range map[pg.ReplayWait]func(t *testing.T, a, b *pgtest.Node){
		pg.ReplayWaitQuery: blockReplay,
		pg.ReplayWaitRestore: func(t *testing.T, _, b *pgtest.Node) {
			b.MustStop(t)
			b.Write(t, pgtest.DetachedFiles("restore_command = 'test -e slow || exit 1; sleep 600'"))
			b.MustStart(t)
			if err := os.WriteFile(filepath.Join(b.DataDir(), "slow"), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		},
		pg.ReplayWaitDelay: func(t *testing.T, _, b *pgtest.Node) {
			b.SQL(t, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'")
			b.SQL(t, "SELECT pg_reload_conf()::text")
		},
	} {
		t.Run(string(want), func(t *testing.T) {
			a, b := pgtest.Pair(t, "max_standby_streaming_delay = -1")
			block(t, a, b)
			pgtest.WaitFor(t, "the reason", func() bool {
				a.SQL(t, "SELECT pg_logical_emit_message(true, 'test', '')::text")
				return pgtest.Probe(t, b).ReplayWait == want
			})
		})
	}
}

func TestKillStandbyFindsTheWALThatAStuckStandbyHasAcknowledged(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	startup, err := strconv.Atoi(b.SQL(t, "SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'startup'"))
	if err != nil {
		t.Fatal(err)
	}
	early := pgtest.Probe(t, b)
	pgtest.Kill(t, startup, syscall.SIGSTOP)
	a.SQL(t, "INSERT INTO public.t SELECT generate_series(1, 100000)")
	end, err := pg.ParseLSN(a.SQL(t, "SELECT pg_logical_emit_message(true, 'test', '')::text"))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "all WAL at the stuck standby", func() bool {
		s := pgtest.Probe(t, b)
		return s.LSN >= end && s.ReplayStuck()
	})
	pgtest.Crash(t, a)
	pgtest.WaitFor(t, "no receiver", func() bool { return readWALReaders(t, b).Receiver == 0 })
	if err := b.Data.Conf.Write(pgtest.DetachedFiles()); err != nil {
		t.Fatal(err)
	}
	_, err = b.Replication.Detach(t.Context())
	pgtest.WantError(t, err, instance.ErrReplayStuck)
	received := pgtest.Probe(t, b).LSN
	timeline, got, err := b.Replication.KillStandby(t.Context(), early)
	if err != nil || timeline != 1 || got < end || got > received {
		t.Errorf("got %s on timeline %d, %v; want a position from %s to %s", got, timeline, err, end, received)
	}
}
