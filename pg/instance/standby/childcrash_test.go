package standby_test

import (
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

// After the crash of a child process, PostgreSQL restarts with the new timeline's history file. It replays its diverged
// WAL, and then streams on the new timeline. Such a standby must neither confirm commits nor promise that timeline.
func TestDivergenceIsDetectedAfterAChildCrash(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	if err := a.Slots.CreateSlot(t.Context(), "ram_c"); err != nil {
		t.Fatal(err)
	}
	c, o := pgtest.New(t, "c"), pgtest.CloneOptions(t, a)
	o.Slot = "ram_c"
	if err := c.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	// A page that is written beyond the switchpoint would keep the standby from restarting at all.
	follow := func(upstream *pgtest.Node) {
		files := pgtest.StandbyFiles(upstream, "")
		files.Managed += "bgwriter_lru_maxpages = 0\n"
		c.Write(t, files)
	}
	follow(a)
	c.MustStart(t)
	replicate := func(statement string, to *pgtest.Node) {
		a.SQL(t, statement)
		end := pgtest.Probe(t, a).LSN
		pgtest.WaitFor(t, "replay", func() bool { return pgtest.Probe(t, to).ReplayLSN >= end })
	}
	a.SQL(t, "SELECT pg_switch_wal()::text") // all three servers use the same segment from here on
	replicate("INSERT INTO public.t VALUES (2)", b)
	failOver(t, a, b, func() {
		replicate("INSERT INTO public.t SELECT 66 FROM generate_series(1, 1000)", c)
		pgtest.Crash(t, a)
	})
	follow(b)
	c.SQL(t, "SELECT pg_reload_conf()::text")
	pgtest.WaitFor(t, "the new history file", func() bool {
		return c.SQL(t, "SELECT count(*)::text FROM pg_ls_waldir() WHERE name = '00000002.history'") == "1"
	})
	diverged := pgtest.Probe(t, c).ReplayLSN

	writer, err := strconv.Atoi(c.SQL(t, "SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'background writer'"))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Kill(t, writer, syscall.SIGKILL)
	// Whether it keeps streaming depends on what it reads at its position in the new segment.
	pgtest.WaitFor(t, "the standby to receive WAL of the new timeline", func() bool {
		segments, _ := filepath.Glob(filepath.Join(c.DataDir(), "pg_wal", "0000000200000000*"))
		return len(segments) > 0
	})
	pgtest.WaitFor(t, "a probe in a new session", func() bool { return pgtest.Probe(t, c).State == pg.ServerRunning })
	if s := pgtest.Probe(t, c); s.Timeline != 1 || s.LSN != diverged || s.Receiver.Streaming() {
		t.Errorf("the standby is at %s on timeline %d with the receiver %+v, want %s on timeline 1 and none",
			s.LSN, s.Timeline, s.Receiver, diverged)
	}
	c.Write(t, pgtest.DetachedFiles())
	if end := pgtest.Detach(t, c); end.Timeline != 1 || end.LSN != diverged {
		t.Errorf("the standby promises %s on timeline %d, want %s on timeline 1", end.LSN, end.Timeline, diverged)
	}

	c.MustStop(t)
	wantMatch(t, c, b, 0, pg.WALDiffers)
}
