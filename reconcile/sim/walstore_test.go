package sim_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

func TestWALWitnessesLoseNoWrite(t *testing.T) {
	layouts := []string{
		"a b w(wal)",
		"a b c w(wal); k=2",
		"a(zone=x) b(zone=y) w(wal,zone=z)",
		"a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(wal,zone=z)",
		"a b w(wal)",
		"a b c v(wal) w(wal); k=2",
		"a b c w(wal)",
		"a b c(priority=0) w(wal)",
	}
	for seed := range seeds(t, 40, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed, layouts[seed%uint64(len(layouts))], sim.Mutation{})
			w.AllowStoreFaults()
			if err := runFaults(t, w, seed); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// witnessHasNoWAL makes witnesses appear to have promised with an empty store that is complete.
func witnessHasNoWAL(_ *state.Record, obs *state.Observed) {
	for name, v := range obs.Nodes {
		if v.Report.WALStore != nil {
			v.Report.WALStore = new(*v.Report.WALStore)
			v.Report.WALStore.WAL.End, v.Report.WALStore.WAL.CatchUpTo = 0, 0
			obs.Nodes[name] = v
		}
	}
}

func TestWALWitnessAmongRandomRestores(t *testing.T) {
	for seed := range seeds(t, 12, 16) {
		w := newWorld(t, seed, "a b w(wal)", sim.Mutation{})
		converge(t, w)
		w.AllowRestores()
		if err := w.Run(2500, 20); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if err := w.Recover(convergeTicks); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		t.Log(w.Restores(), "restores were committed")
	}
}
