package sim_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/spec"
)

// Whichever node is the primary after the faults, every node preloads the library, the run ends, and no object remains
// pending.
func TestDeclaredObjectsSettleDespiteFaults(t *testing.T) {
	for seed := range seeds(t, 24, 6) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			w := newWorld(t, seed, "a b c", sim.Mutation{})
			must(w.Recover(convergeTicks))
			w.OnlyFaults(sim.RamdDies, sim.ServerDies, sim.HostDies, sim.HostStarts, sim.LeaderMoves, sim.Isolated, sim.NetworkWorks)
			next := *w.Record.Spec
			next.Roles = []spec.Role{{Name: "old", Ensure: spec.Absent}}
			next.Databases = []spec.Database{{Name: "orders", Extensions: []spec.Extension{{Name: "pg_stat_statements"}}}}
			accept(t, w, &next)
			must(w.Run(faultTicks, 25))
			must(w.Recover(convergeTicks))
			must(w.Run(10, 0))
			// A ramd that has just started applies its assignment again, which can begin one more run.
			must(w.Recover(convergeTicks))
			if w.Record.Run != nil || len(w.Record.PendingObjects) > 0 {
				t.Fatalf("run %+v, pending %q\n%s", w.Record.Run, w.Record.PendingObjects, w.Transcript(100))
			}
			for node, a := range w.Record.Assignments {
				if got := a.Settings[spec.LibrariesParameter]; got != "pg_stat_statements" {
					t.Errorf("node %s preloads %q, want pg_stat_statements", node, got)
				}
			}
		})
	}
}
