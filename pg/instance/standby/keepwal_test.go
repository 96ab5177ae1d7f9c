package standby_test

import (
	"testing"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

// WAL that an old primary wrote after losing its standby can be replayed on an earlier clone.
func TestRewindKeepsDivergedWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	if err := a.Slots.CreateSlot(t.Context(), "ram_c"); err != nil {
		t.Fatal(err)
	}
	c := pgtest.New(t, "c")
	o := pgtest.CloneOptions(t, a)
	o.Slot, o.Files = "ram_c", pgtest.StandbyFiles(a, "ram_c")
	if err := c.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	failOver(t, a, b, func() {
		for range 3 {
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
		}
		a.SQL(t, "SELECT pg_logical_emit_message(true, 'ram', '')")
		pgtest.Crash(t, a)
	})
	options := rewindOptions(t, a, b)
	options.KeepWAL = "b was promoted without them"
	if err := a.Rewind(t.Context(), options); err != nil {
		t.Fatal(err)
	}
	wantFollows(t, a, b, 1)
	kept, err := a.Data.Kept.List()
	if err != nil || len(kept) != 1 || kept[0].WAL == nil {
		t.Fatalf("Kept returned %+v, %v; want one entry with WAL", kept, err)
	}
	if k := kept[0]; k.WAL.Transactions != 3 || k.WAL.Timeline != 1 || k.Reason != options.KeepWAL ||
		k.At.Sub(k.WAL.First).Abs().Minutes() > 1 {
		t.Errorf("kept %+v with %s, want 3 recent transactions on timeline 1 and the given reason", k, k.WAL)
	}

	c.Write(t, pgtest.DetachedFiles(`restore_command = 'cp "`+kept[0].Path+`/%f" "%p"'`, "recovery_target_timeline = 'current'"))
	c.MustStart(t)
	pgtest.WaitFor(t, "the transactions on the earlier clone", func() bool {
		return c.SQL(t, "SELECT count(*)::text FROM public.t WHERE n = 66") == "3"
	})
}

func TestRewindDiscardsWALWithoutTransactions(t *testing.T) {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() {
		a.SQL(t, "SELECT pg_logical_emit_message(true, 'ram', '')")
		a.SQL(t, "CHECKPOINT")
		a.MustStop(t)
	})
	options := rewindOptions(t, a, b)
	options.KeepWAL = "b was promoted without them"
	if err := a.Rewind(t.Context(), options); err != nil {
		t.Fatal(err)
	}
	pgtest.NoLeftovers(t, a)
}

func TestTransactionsOfReplacedDirectoryAreKept(t *testing.T) {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() {
		a.SQL(t, "INSERT INTO public.t VALUES (66)")
		pgtest.Crash(t, a)
	})
	o := pgtest.CloneOptions(t, b)
	o.Generation = 5
	if err := a.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	keep := datadir.KeepWAL{Reason: "b was promoted without them", Timeline: pgtest.Probe(t, b).Timeline, MinGeneration: 1}
	if err := a.Data.RemoveReplaced(t.Context(), keep); err != nil {
		t.Fatal(err)
	}
	kept, err := a.Data.Kept.List()
	if err != nil || len(kept) != 1 || kept[0].WAL == nil || kept[0].WAL.Transactions != 1 {
		t.Errorf("Kept returned %+v, %v; want one entry with 1 transaction", kept, err)
	}
}
