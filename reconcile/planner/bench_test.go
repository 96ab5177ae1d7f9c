package planner_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// BenchmarkDiff plans clusters of 10, 100 and 1,000 nodes. In a star, all nodes but the first two have priority 0 and
// no slots. In a mesh, every node is promotable and has a slot for every other node.
func BenchmarkDiff(b *testing.B) {
	for _, nodes := range []int{10, 100, 1000} {
		for _, shape := range []string{"star", "mesh"} {
			spec, changed := manyNodes(nodes, shape, ""), manyNodes(nodes, shape, "; max_connections=500")
			for _, state := range []string{"fresh", "converged", "changed"} {
				b.Run(fmt.Sprintf("nodes=%d/%s/%s", nodes, shape, state), func(b *testing.B) {
					want := reconciletest.MustSpec(b, spec)
					var w *sim.World
					if state == "fresh" {
						w = sim.New(1, want)
						w.Rounds(1)
					} else {
						w = sim.NewConverged(want)
					}
					if state == "changed" {
						want = reconciletest.MustSpec(b, changed)
					}
					rec, obs := stored(b, w.Record), w.Observed()
					for b.Loop() {
						planner.Diff(want, rec, obs)
					}
				})
			}
		}
	}
}

func manyNodes(n int, shape, clauses string) string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("node%04d", i)
		if i > 1 && shape == "star" {
			names[i] += "(priority=0)"
		}
	}
	return strings.Join(names, " ") + clauses
}

// stored returns a deep copy of the cluster state, as if it had been read from disk.
func stored(b *testing.B, rec *state.Record) *state.Record {
	text, err := json.Marshal(rec)
	if err != nil {
		b.Fatal(err)
	}
	again := &state.Record{}
	if err := json.Unmarshal(text, again); err != nil {
		b.Fatal(err)
	}
	return again
}

// Allocations stand in for work, because their number does not depend on the machine.
func TestAnEmptyPlanIsLinearInTheNumberOfNodes(t *testing.T) {
	allocations := func(nodes int) float64 {
		w := sim.NewConverged(reconciletest.MustSpec(t, manyNodes(nodes, "star", "")))
		obs := w.Observed()
		return testing.AllocsPerRun(1, func() { planner.Diff(w.Record.Spec, w.Record, obs) })
	}
	if few, many := allocations(10), allocations(100); many > 20*few {
		t.Errorf("a plan makes %.0f allocations for 10 nodes, and %.0f for 100", few, many)
	}
}
