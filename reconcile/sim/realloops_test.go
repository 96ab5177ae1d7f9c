package sim

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// realLoopsClusters lists the specs that the seeds cycle through.
var realLoopsClusters = []string{
	"a b c", "a b c; async", "a b c d; k=2", "a b w(witness)",
	"a b c", "a b c; async", "a b c d; k=2", "a b w(wal)",
	"a b c", "a b c; async", "a b c w(wal); k=2", "a b w(wal)",
}

// newRealWorld returns a World that runs the real loops with the default timeouts.
func newRealWorld(t *testing.T, seed uint64, text string, m Mutation) *World {
	t.Helper()
	c, err := ParseSpec(text)
	if err != nil {
		t.Fatal(err)
	}
	return runSpec(t, seed, c, m)
}

// runSpec is like newRealWorld, but takes a parsed spec.
func runSpec(t *testing.T, seed uint64, c *spec.Cluster, m Mutation) *World {
	t.Helper()
	w := New(seed, c)
	w.Mutate(m)
	if err := w.Accept(c); err != nil {
		t.Fatal(err)
	}
	useRealLoops(t, w, seed)
	return w
}

// The real agent and leader loops, with their delays and timeouts, obey the same rules as the simulated ones.
func TestTheRealLoopsBreakNoRule(t *testing.T) {
	for seed := range Seeds(t, SeedCount(t, 40, 2)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newRealWorld(t, seed, realLoopsClusters[seed%uint64(len(realLoopsClusters))], Mutation{})
				if err := w.Recover(12000); err != nil {
					t.Fatalf("before any fault: %v", err)
				}
				if seed%8 >= 4 {
					w.AllowChanges()
				}
				if seed%5 < 2 {
					w.AllowPartialFaults()
				}
				if seed%3 != 0 {
					w.AllowReplayFaults()
				}
				if seed%7 < 3 {
					w.AllowStorageFaults()
				}
				for range 2 {
					if err := w.Run(6000, 5); err != nil {
						t.Fatal(err)
					}
					if err := w.Recover(30000); err != nil {
						t.Fatal(err)
					}
				}
				t.Log(w.Summary())
			})
		})
	}
}

// Random clusters of up to eight nodes get random new specs, while hosts fail.
func TestEveryChangeConvergesWithTheRealLoops(t *testing.T) {
	for seed := range Seeds(t, SeedCount(t, 12, 10)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := NewGenerator(seed)
				w := runSpec(t, seed, g.Spec(1+int(seed%8)), Mutation{})
				w.AllowChanges()
				for range 4 {
					if err := w.Recover(30000); err != nil {
						t.Fatal(err)
					}
					if err := w.Accept(g.Change(w.Record.Spec, w.Record.Primary)); err != nil {
						t.Fatal(err)
					}
					if err := w.Run(1000, 5); err != nil {
						t.Fatal(err)
					}
				}
				if err := w.Recover(30000); err != nil {
					t.Fatal(err)
				}
				t.Log(w.Summary())
			})
		})
	}
}

// The checks also detect a mutation with the real loops.
func TestAMutationIsDetectedWithTheRealLoops(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, m := range []struct {
		name, spec string
		mutation   Mutation
		faults     []Fault
	}{
		{"one promise is enough", "a b c d", Mutation{Transition: func(r *state.Record) {
			if r.Failover != nil {
				r.Sync.Current.K = len(r.Sync.Current.Members)
			}
		}}, []Fault{HostDies, HostStarts, Isolated, NetworkWorks, Operator}},
		{"a promotion begins the timeline that PostgreSQL chooses", "a b c d; async", Mutation{AnyTimeline: true}, []Fault{HostDies, HostStarts, Operator}},
	} {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			const seeds = 300
			for seed := range uint64(seeds) {
				var found error
				synctest.Test(t, func(t *testing.T) {
					w := newRealWorld(t, seed, m.spec, m.mutation)
					w.OnlyFaults(m.faults...)
					_ = w.Recover(3000) // a mutated cluster may not converge
					if found = w.Run(4000, 30); found == nil {
						_ = w.Recover(2000)
						found = w.Err()
					}
				})
				if found != nil {
					t.Logf("seed %d: %.100s", seed, found)
					return
				}
			}
			t.Errorf("not detected with %d seeds", seeds)
		})
	}
}
