package standby_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// copyOf returns a new node with the files of another one, as in a disk snapshot. All processes of the source are
// suspended in the meantime.
func copyOf(t *testing.T, n *pgtest.Node) *pgtest.Node {
	t.Helper()
	if postmaster := guard.Postmaster(n.DataDir()); postmaster != 0 {
		pgtest.Kill(t, postmaster, syscall.SIGSTOP) // so that it forks no more processes
		defer pgtest.Kill(t, postmaster, syscall.SIGCONT)
	}
	running, err := guard.Processes(n.DataDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range running {
		_ = syscall.Kill(p.PID, syscall.SIGSTOP) // it may have exited
		defer func() { _ = syscall.Kill(p.PID, syscall.SIGCONT) }()
	}
	c := pgtest.New(t, "c")
	if out, err := exec.Command("cp", "-a", n.DataDir(), c.DataDir()).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return c
}

// wantMatch compares the WAL of a node with that of a primary.
func wantMatch(t *testing.T, n, primary *pgtest.Node, from pg.LSN, want pg.WALMatch) {
	t.Helper()
	got, err := standby.Compare(t.Context(), n.Data, rewindOptions(t, n, primary), from)
	if err != nil || got.Match != want {
		t.Fatalf("the comparison from %s has the result %+v, %v; want the match %d", from, got, err, want)
	}
}

// followUnchanged checks that the primary has all WAL of a node, and makes the node its standby.
func followUnchanged(t *testing.T, n, primary *pgtest.Node) {
	t.Helper()
	wantMatch(t, n, primary, 0, pg.WALMatches)
	if err := standby.Follow(t.Context(), n.Data, rewindOptions(t, n, primary)); err != nil {
		t.Fatal(err)
	}
}

// addStraySegment copies the segment of a node's latest checkpoint to another timeline, and returns the new name.
func addStraySegment(t *testing.T, n *pgtest.Node, timeline pg.Timeline) string {
	t.Helper()
	d := pgtest.Inspect(t, n)
	number := uint64(d.Checkpoint) / uint64(d.SegmentSize)
	name := pg.SegmentName(timeline, number, int64(d.SegmentSize))
	from := filepath.Join(n.DataDir(), "pg_wal", pg.SegmentName(d.Timeline, number, int64(d.SegmentSize)))
	if err := n.Data.User.CopyFile(from, filepath.Join(n.DataDir(), "pg_wal", name)); err != nil {
		t.Fatal(err)
	}
	return name
}

// A WAL receiver creates the first segment of a new timeline empty, and receives it from its start.
func TestSegmentThatIsStillBeingReceivedHidesNoWAL(t *testing.T) {
	a, b := pgtest.Pair(t)
	a.SQL(t, "CREATE TABLE public.latest ()")
	end := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "the WAL on b", func() bool { return pgtest.Probe(t, b).ReplayLSN >= end })
	replayed := pgtest.Probe(t, b).ReplayLSN
	d := pgtest.Inspect(t, b)
	size := int64(d.SegmentSize)
	for name, content := range map[string][]byte{
		"00000002.history": []byte("1\t" + replayed.String() + "\tno recovery target specified\n"),
		pg.SegmentName(2, uint64(replayed)/uint64(size), size): make([]byte, size),
	} {
		if err := b.Data.User.WriteFile(filepath.Join(b.DataDir(), "pg_wal", name), content); err != nil {
			t.Fatal(err)
		}
	}

	scan, err := b.Data.WAL.Scan(t.Context(), d.Checkpoint, replayed)
	if err != nil || !scan.EndsAt(replayed) {
		t.Errorf("the scan has the result %+v, %v; want the end %s", scan, err, replayed)
	}
	if got, err := standby.Compare(t.Context(), b.Data, rewindOptions(t, b, a), 0); err == nil {
		t.Errorf("the comparison has the result %+v; want an error, so that it is repeated", got)
	}
}

// ram 0.3 has left such segments after it rewound a manually promoted standby.
func TestStraySegmentIsNotTheTimelineOfAStandby(t *testing.T) {
	_, b := pgtest.Pair(t)
	addStraySegment(t, b, 2)
	b.Write(t, pgtest.DetachedFiles())
	if end := pgtest.Detach(t, b); end.Timeline != 1 {
		t.Errorf("the standby promises timeline %d, want 1", end.Timeline)
	}
	if s := pgtest.Probe(t, b); s.Timeline != 1 || s.DamagedUpTo != 0 {
		t.Errorf("the standby reports timeline %d and damage up to %s, want timeline 1 and no damage", s.Timeline, s.DamagedUpTo)
	}
}

// Each way in which a standby begins to write leaves a boundary, and WAL that it receives from a running primary has none.
func TestStandbyCannotWriteWithoutABoundary(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, test := range map[string]struct {
		accident   func(t *testing.T, b *pgtest.Node)
		boundaries int
		match      pg.WALMatch
	}{
		"none": {func(t *testing.T, b *pgtest.Node) { b.MustStop(t) }, 0, pg.WALMatches},
		"promoted": {func(t *testing.T, b *pgtest.Node) {
			pgtest.Promote(t, b)
			pgtest.Crash(t, b)
		}, 1, pg.WALDiffers},
		"started without standby.signal": {func(t *testing.T, b *pgtest.Node) {
			b.MustStop(t)
			if err := os.Remove(filepath.Join(b.DataDir(), datadir.StandbySignal)); err != nil {
				t.Fatal(err)
			}
			single := program.Command{Program: "postgres", Args: []string{"--single", "-D", b.DataDir(), "template1"}}
			if err := b.Programs.Run(t.Context(), single); err != nil {
				t.Fatal(err)
			}
		}, 2, pg.WALDiffers},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			b.SQL(t, "SELECT pg_create_physical_replication_slot('retains', true)::text")
			proven := pgtest.Probe(t, b).ReplayLSN
			a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)")
			a.SQL(t, "SELECT pg_switch_wal()")
			a.SQL(t, "CREATE TABLE public.u ()")
			received := pgtest.Probe(t, a).LSN
			pgtest.WaitFor(t, "the WAL on b", func() bool { return pgtest.Probe(t, b).ReplayLSN >= received })
			test.accident(t, b)
			a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)") // the primary is ahead in any case

			wal, err := b.Data.WAL.Open(t.Context(), proven)
			if err != nil {
				t.Fatal(err)
			}
			defer wal.Close()
			scan, err := wal.Scan(t.Context(), proven, 0)
			if err != nil || len(scan.Boundaries) != test.boundaries || scan.End < received {
				t.Errorf("the scan from %s is %+v, %v; want %d boundaries and an end after %s", proven, scan, err, test.boundaries, received)
			}
			wantMatch(t, b, a, proven, test.match)
		})
	}
}

func TestComparisonReportsRemovedWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	d := pgtest.Inspect(t, a)
	removeFromPrimary := func(at pg.LSN) {
		name := pg.SegmentName(1, uint64(at)/uint64(d.SegmentSize), int64(d.SegmentSize))
		if err := os.Remove(filepath.Join(a.DataDir(), "pg_wal", name)); err != nil {
			t.Fatal(err)
		}
	}
	first := pgtest.Probe(t, b).ReplayLSN
	a.SQL(t, "CREATE TABLE public.u ()")
	a.SQL(t, "SELECT pg_switch_wal()")
	a.SQL(t, "CREATE TABLE public.v ()")
	last := pgtest.Probe(t, a).LSN
	pgtest.WaitFor(t, "the WAL on b", func() bool { return pgtest.Probe(t, b).ReplayLSN >= last })
	b.MustStop(t)
	a.SQL(t, "SELECT pg_switch_wal()")
	a.SQL(t, "CREATE TABLE public.w ()")

	wantMatch(t, b, a, first, pg.WALMatches)
	removeFromPrimary(first)
	wantMatch(t, b, a, first, pg.WALUnavailable)
	removeFromPrimary(last)
	wantMatch(t, b, a, first, pg.WALUnavailable)
}

// Positions cannot distinguish two servers that have written on one timeline.
func TestCopiesOnTheSameTimelineAreComparedByContent(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	unchanged, crashed := copyOf(t, a), copyOf(t, a)
	a.MustStop(t)
	stopped := copyOf(t, a)
	a.MustStart(t).SQL(t, "INSERT INTO public.t VALUES (100)")
	for name, c := range map[string]*pgtest.Node{"after a crash": crashed, "without a checkpoint": stopped} {
		t.Run("diverged "+name, func(t *testing.T) {
			c.Write(t, pgtest.Files())
			c.MustStart(t).SQL(t, "INSERT INTO public.t VALUES (66)")
			pgtest.Crash(t, c)
			a.SQL(t, "CREATE TABLE IF NOT EXISTS public.u AS SELECT generate_series(1, 10000)") // the primary is ahead
			wantMatch(t, c, a, 0, pg.WALDiffers)
			err := c.Rewind(t.Context(), rewindOptions(t, c, a))
			pgtest.WantError(t, err, standby.ErrRewindImpossible, "has the same number as the primary's")
		})
	}
	if !pgtest.Inspect(t, unchanged).Copied {
		t.Error("the directory of another node is not reported as a copy")
	}
	followUnchanged(t, unchanged, a)
	wantFollows(t, unchanged, a, 1)
}

func TestTheControlFileIdentifiesItsCheckpointRecord(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimary(t)
	n.MustStop(t)
	control, err := n.Data.Control.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	wal, err := n.Data.WAL.Open(t.Context(), control.Checkpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer wal.Close()
	if control.CheckpointTime == 0 || !pg.HasCheckpointOf(wal, control) {
		t.Errorf("the WAL lacks the checkpoint of %+v, want it there", control)
	}
	control.CheckpointTime++
	if pg.HasCheckpointOf(wal, control) {
		t.Errorf("the WAL has the checkpoint of %+v, want only the one that is a second older", control)
	}
}
