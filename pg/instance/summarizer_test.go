package instance_test

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

// The standby misses two failovers within one segment, and catches up from the archive. Without the repair, its
// summarizer would retain WAL forever.
func TestSummarizerCrossesTimelinesFromArchive(t *testing.T) {
	a := pgtest.StartPrimaryOf(t, 17)
	b, c := a.StartStandby(t, "b"), a.StartStandby(t, "c")
	c.MustStop(t)
	a.SQL(t, "SELECT pg_switch_wal()::text")
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	b.AwaitReplay(t, a)
	pgtest.Crash(t, a)
	pgtest.Promote(t, b)
	b.MustStop(t)
	b.Write(t, pgtest.DetachedFiles())
	pgtest.Promote(t, b.MustStart(t))
	b.SQL(t, "SELECT pg_switch_wal()::text")

	c.Write(t, pgtest.DetachedFiles("summarize_wal = on", "restore_command = 'cp "+b.DataDir()+"/pg_wal/%f %p'"))
	c.MustStart(t)
	pgtest.WaitFor(t, "summaries of the earlier timelines", func() bool {
		if err := c.Replication.WakeSummarizer(t.Context()); err != nil && !errors.Is(err, instance.ErrSummarizer) {
			t.Fatal(err)
		}
		return c.SQL(t, "SELECT count(DISTINCT tli)::text FROM pg_available_wal_summaries() WHERE tli < 3") == "2"
	})
}
