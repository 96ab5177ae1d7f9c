package instance_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

// The standby misses two failovers within one segment, and catches up from the archive. It lacks the last segments of both
// earlier timelines.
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

	c.Write(t, pgtest.DetachedFiles("wal_keep_size = '64MB'", "restore_command = 'cp "+b.DataDir()+"/pg_wal/%f %p'"))
	c.MustStart(t)
	pgtest.Promote(t, c)
	checkSummarizesAfterCheckpoints(t, c)
}

func TestSummarizerPassesAPartialSegment(t *testing.T) {
	a := pgtest.StartPrimaryOf(t, 17)
	b := a.StartStandby(t, "b", "archive_mode = always", "archive_command = 'true'", "wal_keep_size = '64MB'")
	a.SQL(t, "SELECT pg_switch_wal()::text")
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	b.AwaitReplay(t, a)
	pgtest.Crash(t, a)
	pgtest.Promote(t, b)
	checkSummarizesAfterCheckpoints(t, b)
}

// A segment outlasts later ones if it was not yet archived when a checkpoint removed those. A summarizer that starts
// again begins with the oldest timeline in pg_wal, fails at the removed segments, and retains all WAL.
func TestSummarizerPassesASegmentThatOutlastedLaterOnes(t *testing.T) {
	a := pgtest.StartPrimaryOf(t, 17)
	b := a.StartStandby(t, "b", "summarize_wal = on", "wal_keep_size = 0")
	segment := a.SQL(t, "SELECT pg_walfile_name(pg_create_restore_point('last'))")
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	b.AwaitReplay(t, a)
	pgtest.Crash(t, a)
	pgtest.Promote(t, b)
	if !isSummarizable(t, b) {
		t.Error("a complete earlier timeline counts as an obstacle")
	}
	// Only the segment with the switchpoint is missing afterwards, so the numbers of the segments have no gap.
	pgtest.WaitFor(t, "the first segment of the new timeline to be removed", func() bool {
		summarizeNewSegment(t, b)
		return b.SQL(t, "SELECT count(*)::text FROM pg_ls_waldir() WHERE name LIKE '%"+segment[8:]+"'") == "0"
	})
	b.MustStop(t)
	wal := filepath.Join(b.DataDir(), "pg_wal")
	if err := errors.Join(b.Programs.User.CopyFile(filepath.Join(a.DataDir(), "pg_wal", segment), filepath.Join(wal, segment)),
		b.Programs.User.CreateFlag(filepath.Join(wal, "archive_status", segment+".done"))); err != nil {
		t.Fatal(err)
	}
	b.Write(t, pgtest.Files())
	checkSummarizesAfterCheckpoints(t, b.MustStart(t))
}

// An adopted cluster has such a history after a recovery to before a switchover.
func TestSummarizerPassesADecreasingSwitchpoint(t *testing.T) {
	a := pgtest.StartPrimaryOf(t, 18)
	b := a.StartStandby(t, "b")
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	b.AwaitReplay(t, a)
	b.SQL(t, "SELECT pg_create_physical_replication_slot('behind', true)::text")
	pgtest.Crash(t, a)
	pgtest.PromoteBeforeSwitchpoint(t, b)
	b.SQL(t, "CHECKPOINT")
	b.Write(t, pgtest.Files("summarize_wal = on"))
	pgtest.WaitFor(t, "the summarizer to fail", func() bool {
		return errors.Is(b.Replication.WakeSummarizer(t.Context()), instance.ErrSummarizer)
	})
	b.SQL(t, "SELECT pg_drop_replication_slot('behind')::text")
	checkSummarizesAfterCheckpoints(t, b)
}

func isSummarizable(t *testing.T, n *pgtest.Node) bool {
	t.Helper()
	summarizable, err := n.Data.WAL.Summarizable(pgtest.Inspect(t, n).SegmentSize)
	if err != nil {
		t.Fatal(err)
	}
	return summarizable
}

// checkSummarizesAfterCheckpoints checks that a primary has an obstacle, which PostgreSQL removes while summarize_wal is
// off, and that the summarizer then works.
func checkSummarizesAfterCheckpoints(t *testing.T, n *pgtest.Node) {
	t.Helper()
	if isSummarizable(t, n) {
		t.Fatal("the obstacle was not found")
	}
	n.Write(t, pgtest.Files("wal_keep_size = 0", "archive_command = 'true'"))
	pgtest.WaitFor(t, "the summarizer to exit", func() bool {
		return n.SQL(t, "SELECT (summarizer_pid IS NULL)::text FROM pg_get_wal_summarizer_state()") == "true"
	})
	pgtest.WaitFor(t, "the removal of the obstacle", func() bool {
		n.SQL(t, "SELECT pg_switch_wal()::text")
		n.SQL(t, "CHECKPOINT")
		return isSummarizable(t, n)
	})
	n.Write(t, pgtest.Files("summarize_wal = on", "wal_keep_size = '64MB'"))
	pgtest.WaitFor(t, "the summarizer to start", func() bool {
		return n.SQL(t, "SELECT (summarizer_pid IS NULL)::text FROM pg_get_wal_summarizer_state()") == "false"
	})
	summarizeNewSegment(t, n)
}

// summarizeNewSegment performs a checkpoint in a new segment, and waits until the WAL before it is summarized.
func summarizeNewSegment(t *testing.T, n *pgtest.Node) {
	t.Helper()
	n.SQL(t, "SELECT pg_switch_wal()::text")
	n.SQL(t, "CHECKPOINT")
	redo := n.SQL(t, "SELECT redo_lsn::text FROM pg_control_checkpoint()")
	pgtest.WaitFor(t, "the summarizer to reach the checkpoint", func() bool {
		if err := n.Replication.WakeSummarizer(t.Context()); err != nil {
			t.Fatal(err)
		}
		return n.SQL(t, "SELECT (summarized_lsn >= '"+redo+"')::text FROM pg_get_wal_summarizer_state()") == "true"
	})
}
