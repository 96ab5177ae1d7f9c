package instance_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestEndOfWALIsWhereCrashRecoveryEnds(t *testing.T) {
	t.Parallel()
	_, n := pgtest.Pair(t)
	if err := n.Replication.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.SQL(t, "INSERT INTO public.t SELECT generate_series(1, 20000)")
	n.SQL(t, "SELECT pg_switch_wal()::text")
	n.SQL(t, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 200000))::text")
	flushed := pgtest.Probe(t, n)
	if err := n.Process.KillTree(t.Context()); err != nil {
		t.Fatal(err)
	}
	endOfWAL := func() pg.LSN {
		t.Helper()
		timeline, end, err := n.Data.WAL.End(t.Context())
		if err != nil || timeline != flushed.Timeline {
			t.Fatalf("got timeline %d and error %v, want timeline %d", timeline, err, flushed.Timeline)
		}
		return end
	}
	if end := endOfWAL(); end < flushed.LSN {
		t.Errorf("the WAL ends at %s, but was flushed up to %s", end, flushed.LSN)
	}

	// The pages before the missing one may have been sent to a standby, although their record is incomplete.
	missing := flushed.LSN - flushed.LSN%walPage - 10*walPage
	zeroWAL(t, n, missing, 1)
	if end := endOfWAL(); end != missing {
		t.Errorf("the WAL ends at %s, want the missing page at %s", end, missing)
	}
}
