package sim_test

import (
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/spec"
)

// seeds returns the seeds to test; SeedCount determines their number.
func seeds(t *testing.T, standard, share uint64) iter.Seq[uint64] {
	t.Helper()
	return sim.Seeds(t, sim.SeedCount(t, standard, share))
}

// clusters lists the specs that the seeds cycle through.
var clusters = []string{
	"a b c",
	"a b c d; k=2",
	"a b c d e; k=2",
	"a b w(witness)",
	"a b c; async",
	"a b c d e; async",
	"a b c d e; k=1",
	"a b c(priority=0) d",
}

// newWorld returns a World in which a spec, with short timeouts, has just been accepted.
func newWorld(t *testing.T, seed uint64, text string, m sim.Mutation) *sim.World {
	t.Helper()
	c := parse(t, text)
	c.Failover.Detect, c.Failover.Lease = spec.Duration(300*time.Millisecond), spec.Duration(time.Second)
	w := sim.New(seed, c)
	w.Mutate(m)
	if seed%5 != 0 { // this is coprime to the number of clusters
		w.SkipEncoding()
	}
	accept(t, w, c)
	return w
}

// faultTicks is how long faults are injected, and convergeTicks is how long the cluster may then take to converge. A
// tick is 10 ms.
const faultTicks, convergeTicks = 1200, 6000

// simulate runs a cluster with one seed, and returns the first failure.
func simulate(t *testing.T, seed uint64) error {
	t.Helper()
	return runFaults(t, newWorld(t, seed, clusters[seed%uint64(len(clusters))], sim.Mutation{}), seed)
}

// runFaults injects the kinds of faults that the seed selects, and requires the cluster to recover from them.
func runFaults(t *testing.T, w *sim.World, seed uint64) error {
	t.Helper()
	if err := w.Recover(convergeTicks); err != nil {
		return fmt.Errorf("before any fault: %w", err)
	}
	if seed%3 == 0 {
		w.AllowGuardFaults()
	}
	if seed/uint64(len(clusters))%2 == 0 {
		w.AllowChanges()
	}
	if seed%5 < 2 {
		w.AllowPartialFaults()
	}
	if seed%7 < 4 {
		w.AllowReplayFaults()
	}
	if seed%11 < 5 {
		w.AllowStorageFaults()
	}
	if seed%13 < 5 {
		w.AllowRollback()
	}
	defer func() { t.Log(w.Summary()) }()
	for range 2 {
		if err := w.Search(faultTicks); err != nil {
			return err
		}
		if err := w.Recover(convergeTicks); err != nil {
			return err
		}
	}
	return nil
}

func TestNoSeedBreaksARule(t *testing.T) {
	for seed := range seeds(t, 400, 1) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			if err := simulate(t, seed); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestNoLinkFaultBreaksARule(t *testing.T) {
	for seed := range seeds(t, 8, 8) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed, clusters[seed%uint64(len(clusters))], sim.Mutation{})
			w.AllowLinkFaults()
			if err := runFaults(t, w, seed); err != nil {
				t.Fatal(err)
			}
		})
	}
}
