package sim_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/sim"
)

// The drift policy keeps as many changes as possible, while files are edited, specs change and hosts fail.
func TestADriftPolicyBreaksNoRule(t *testing.T) {
	for seed := range seeds(t, 32, 10) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed, "a b c; slot=barman; report=*", sim.Mutation{})
			if err := w.Recover(convergeTicks); err != nil {
				t.Fatal(err)
			}
			w.AllowChanges()
			w.AlterSystem("b", "work_mem = '9MB'")
			if err := w.Run(faultTicks, 25); err != nil {
				t.Fatal(err)
			}
			if err := w.Recover(convergeTicks); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestKeptDriftLastsUntilThePolicyIsRemoved(t *testing.T) {
	const policy = "a b c; report=postgres.parameters.work_mem"
	w := start(t, policy)
	w.AlterSystem("b", "work_mem = '9MB'")
	for _, step := range []struct {
		spec string
		kept int
	}{{policy + "; jit=off", 1}, {policy + "; shared_buffers=1GB", 1}, {"a b c", 0}} {
		accept(t, w, parse(t, step.spec))
		converge(t, w)
		if r := w.Observed().Nodes["b"].Report; len(r.KeptDrift) != step.kept || len(r.Drift) > 0 {
			t.Errorf("%s: kept %v, to revert %v", step.spec, r.KeptDrift, r.Drift)
		}
	}
}

func TestADroppedSlotStaysAbsentWhileThePolicyKeepsIt(t *testing.T) {
	w := start(t, "a b c; slot=barman; report=slot.*")
	check := func(when string, copies, reported int) {
		t.Helper()
		converge(t, w)
		for _, v := range w.Observed().Nodes {
			reported -= len(w.Record.ReportedDrift(v.Report))
			if slices.ContainsFunc(v.Report.Server.Slots, func(s pg.Slot) bool { return s.Name == "barman" }) {
				copies--
			}
		}
		if copies != 0 || reported != 0 {
			t.Fatalf("%s: missing %d copies of the slot and %d drift reports\n%s", when, copies, reported, w.Transcript(40))
		}
	}
	w.DropSlot("b", "barman")
	w.DropSlot("a", pg.SlotName("c"))
	check("a standby's copy and a slot of ram were dropped", 3, 0)
	w.DropSlot("a", "barman")
	check("dropped on the primary", 0, 1)
	w.InjectFault(sim.HostDies, "a")
	w.Rounds(100)
	check("after a failover", 0, 1)
	if w.Record.Primary == "a" {
		t.Error("no failover happened")
	}
	accept(t, w, parse(t, "a b c; slot=barman"))
	check("without the policy", 3, 0)
}
