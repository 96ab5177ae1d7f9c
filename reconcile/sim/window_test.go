package sim_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Faults are injected before the window opens, and again after the window has closed in the middle of the rolling
// restart. The cluster must recover from the faults without waiting for a window, but may apply the change only during
// a window.
func TestAWaitingRevisionSurvivesFaults(t *testing.T) {
	changes := []string{"max_connections=300", "max_connections=50", "shared_buffers=1GB; work_mem=8MB"}
	for seed := range seeds(t, 24, 10) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			const base = "a b c; window=0 2 * * * for 2h"
			w := newWorld(t, seed, base, sim.Mutation{})
			must(w.Recover(convergeTicks))
			w.OnlyFaults(sim.RamdDies, sim.ServerDies, sim.HostDies, sim.HostStarts, sim.LeaderMoves, sim.Isolated, sim.NetworkWorks)
			next := parse(t, base+"; "+changes[seed%3])
			next.Failover = w.Record.Spec.Failover
			accept(t, w, next)
			must(w.Run(faultTicks, 25))
			must(w.Recover(convergeTicks))
			if w.Record.Run == nil || w.Record.Run.Window == nil || len(assignedTo(w.Record, next)) > 0 {
				t.Fatalf("outside the window: run %+v, changed nodes %v\n%s", w.Record.Run, assignedTo(w.Record, next), w.Transcript(100))
			}

			w.SetClock(2 * time.Hour)
			must(w.Run(20+10*int(seed%16), 0))
			w.SetClock(4 * time.Hour)
			must(w.Run(faultTicks, 25))
			must(w.Recover(convergeTicks))

			w.SetClock(2 * time.Hour)
			must(w.Run(10, 0))
			must(w.Recover(convergeTicks))
			if w.Record.Run != nil || len(assignedTo(w.Record, next)) != 3 {
				t.Fatalf("in the window: run %+v, changed nodes %v\n%s", w.Record.Run, assignedTo(w.Record, next), w.Transcript(100))
			}
		})
	}
}

// assignedTo returns the nodes whose assignments have all parameters of a spec.
func assignedTo(rec *state.Record, c *spec.Cluster) (nodes []string) {
	for node, a := range rec.Assignments {
		all := true
		for name, value := range c.Postgres.Parameters {
			all = all && a.Settings[name] == value
		}
		if all {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}
