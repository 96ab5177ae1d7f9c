package sim_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxRounds limits the rounds until convergence. A round is 100 ms of simulated time, and a rolling restart takes about
// four rounds per node.
const maxRounds = 400

// forSeeds tests a property with every seed. Run a failing seed again with RAM_TEST_SEED=N and
// -run 'TestX/seed=N'.
func forSeeds(t *testing.T, property func(t *testing.T, seed uint64)) {
	t.Helper()
	for seed := range seeds(t, 12, 10) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			property(t, seed)
		})
	}
}

// converged returns a random cluster that has converged, its spec, and the generator for changes.
func converged(t *testing.T, seed uint64) (*sim.World, *sim.Generator, *spec.Cluster) {
	t.Helper()
	g := sim.NewGenerator(seed)
	c := g.Spec(1 + int(seed%12))
	w := sim.New(seed, c)
	accept(t, w, c)
	converge(t, w)
	return w, g, c
}

func accept(t *testing.T, w *sim.World, c *spec.Cluster) {
	t.Helper()
	if err := w.Accept(c); err != nil {
		t.Fatal(err)
	}
}

// converge runs the cluster until it has converged, and checks that its commands can be replayed.
func converge(t *testing.T, w *sim.World) {
	t.Helper()
	if err := w.Converge(maxRounds); err != nil {
		t.Fatal(err)
	}
	if err := w.CheckReplay(); err != nil {
		t.Fatal(err)
	}
}

func TestEveryClusterConvergesFromNothing(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) { converged(t, seed) })
}

func TestEveryChangeConverges(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		w, g, c := converged(t, seed)
		for range 4 {
			c = change(t, w, g, c)
			converge(t, w)
		}
		checkCompleted(t, w)
	})
}

// checkCompleted checks that the outcome of every started step was observed, as it always is without faults.
func checkCompleted(t *testing.T, w *sim.World) {
	t.Helper()
	for _, run := range w.Record.Runs {
		for _, s := range run.Steps {
			if s.State == state.StepRunning && run.State == state.RunDone || s.State == state.StepDropped && !s.Started.IsZero() {
				t.Errorf("run %d: %s is %s\n%s", run.ID, s.ID, s.State, w.Transcript(60))
			}
		}
	}
}

func change(t *testing.T, w *sim.World, g *sim.Generator, c *spec.Cluster) *spec.Cluster {
	t.Helper()
	next := g.Change(c, w.Record.Primary)
	accept(t, w, next)
	return next
}

func TestAPlanPredictsTheStepsOfItsRun(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		w, g, c := converged(t, seed)
		for range 4 {
			next := g.Change(c, w.Record.Primary)
			plan := planner.Diff(next, w.Record, w.Observed())
			accept(t, w, next)
			converge(t, w)
			predicted := stepIDs(planner.StepsOfRun(plan))
			shown := importantSteps(w.SeenSteps)
			if diff := cmp.Diff(predicted, shown); diff != "" {
				t.Fatalf("predicted (-) and shown (+):\n%s\n%s", diff, w.Transcript(80))
			}
			c = next
		}
	})
}

func stepIDs(steps []state.RunStep) []string {
	var ids []string
	for _, s := range steps {
		ids = append(ids, s.ID)
	}
	return importantSteps(ids)
}

// importantSteps returns the steps that matter to an operator: restarts in order, followed by clones and removals.
func importantSteps(ids []string) []string {
	var restarts, others []string
	for _, id := range ids {
		kind, _, _ := strings.Cut(id, "/")
		switch state.StepKind(kind) {
		case state.StepRestart:
			restarts = append(restarts, id)
		case state.StepClone, state.StepRetire, state.StepLeave, state.StepInit:
			others = append(others, id)
		}
	}
	slices.Sort(others)
	return slices.Concat(restarts, others)
}

// The number of assignments is bounded by the number of changes and faults. This catches a leader that replaces
// assignments endlessly.
func TestEveryClusterConvergesAfterFaults(t *testing.T) {
	const changes, faults = 4, 12
	forSeeds(t, func(t *testing.T, seed uint64) {
		g := sim.NewGenerator(seed)
		c := g.Spec(1 + int(seed%12))
		w := sim.New(seed, c)
		w.AllowChanges()
		for range changes {
			accept(t, w, c)
			if err := w.Run(50*faults, 20); err != nil {
				t.Fatal(err)
			}
			if err := w.Recover(convergeTicks); err != nil {
				t.Fatal(err)
			}
			if err := w.CheckReplay(); err != nil {
				t.Fatal(err)
			}
			c = g.Change(w.Record.Spec, w.Record.Primary)
		}
		perNode := w.AssignmentsIssued() / uint64(len(w.Record.Assignments))
		if limit := uint64(changes*8 + changes*faults + 4*w.Failovers()); perNode > limit {
			t.Errorf("each node was given %d assignments, with %s", perNode, w.Summary())
		}
	})
}

// Each fault is injected on each host at different points of a rolling change that adds one node and removes another.
func TestAFaultDuringAChangeDoesNotStopIt(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, f := range []sim.Fault{sim.RamdDies, sim.ServerDies, sim.HostDies, sim.LeaderMoves, sim.DataWiped, sim.SlotDropped} {
		t.Run(string(f), func(t *testing.T) {
			t.Parallel()
			for at := 0; at < 24; at += 3 {
				for _, node := range []string{"a", "b", "c", "d", "e"} {
					convergeDespite(t, f, node, at)
				}
			}
		})
	}
}

func convergeDespite(t *testing.T, f sim.Fault, node string, at int) {
	t.Helper()
	w := start(t, "a b c d; max_connections=300")
	accept(t, w, parse(t, "a b(port=5433) c e(id=5); max_worker_processes=64; k=2"))
	w.Rounds(at / 2)
	if at%2 == 1 {
		w.ActWithoutReports()
	}
	w.InjectFault(f, node)
	if err := w.Converge(maxRounds); err != nil {
		t.Fatalf("%s on %s after %d rounds: %v", f, node, at, err)
	}
}

func parse(t *testing.T, text string) *spec.Cluster {
	t.Helper()
	c, err := sim.ParseSpec(text)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// start returns a World in which the spec has converged.
func start(t *testing.T, text string) *sim.World {
	t.Helper()
	c := parse(t, text)
	w := sim.New(1, c)
	accept(t, w, c)
	converge(t, w)
	return w
}

func TestAPausedClusterDecidesNothing(t *testing.T) {
	w := start(t, "a b c")
	w.Pause(true)
	accept(t, w, parse(t, "a b c; max_connections=300"))
	serials, runs := w.AssignmentsIssued(), w.Record.LastRun
	w.InjectFault(sim.ServerDies, "b")
	w.Rounds(40)
	if err := w.Err(); err != nil {
		t.Fatal(err)
	}
	if w.AssignmentsIssued() != serials || w.Record.LastRun != runs {
		t.Errorf("while paused, assignments went from %d to %d and the run from %d to %d, want no change", serials, w.AssignmentsIssued(), runs, w.Record.LastRun)
	}
	w.Pause(false)
	converge(t, w)
	if w.AssignmentsIssued() == serials {
		t.Error("nothing happened after the cluster was resumed")
	}
}

func TestDataOfAnotherClusterIsNeverTouched(t *testing.T) {
	for _, state := range []pg.DirState{pg.DirCluster, pg.DirForeign} {
		w := start(t, "a b c d")
		w.PlaceForeignData("c", state, 999)
		w.Rounds(60)
		accept(t, w, parse(t, "a b d(id=4); max_connections=300"))
		w.Rounds(120)
		if err := w.Err(); err != nil {
			t.Fatal(err)
		}
		if !w.HasForeignData("c", state, 999) {
			t.Errorf("%s: the data directory was changed", state)
		}
		if _, member := w.Record.Members["c"]; member {
			t.Errorf("%s: node c is not removed: %s", state, w.PendingWork())
		}
	}
}

func TestARemovedNodeCanBeAddedAgain(t *testing.T) {
	w := start(t, "a b c")
	for range 6 { // so that its agent sees higher serials than it will get as a new member
		accept(t, w, parse(t, "a b c; work_mem=1MB"))
		converge(t, w)
		accept(t, w, parse(t, "a b c"))
		converge(t, w)
	}
	for range 3 {
		accept(t, w, parse(t, "a b"))
		converge(t, w)
		if ids := w.SystemIDs(); len(ids) != 2 {
			t.Fatalf("remaining data directories: %v, want 2", ids)
		}
		accept(t, w, parse(t, "a b c"))
		converge(t, w)
		if ids := w.SystemIDs(); ids["c"] != ids["a"] {
			t.Fatalf("system identifiers: %v, want the same on a and c", ids)
		}
	}
}

func TestARamdThatLostItsDataKeepsItsPostgreSQL(t *testing.T) {
	w := start(t, "a b c")
	for _, node := range []string{"c", "b", "a"} {
		w.InjectFault(sim.RamdWiped, node)
		converge(t, w)
	}
	if slices.ContainsFunc(w.SeenSteps, func(id string) bool { return strings.HasPrefix(id, "clone/") && id != "clone/b" && id != "clone/c" }) {
		t.Errorf("executed steps: %v", w.SeenSteps)
	}
}

func TestAManuallyPromotedStandbyIsRecloned(t *testing.T) {
	w := start(t, "a b c")
	w.InjectFault(sim.Promoted, "b")
	converge(t, w)
	if !slices.Contains(w.SeenSteps, "clone/b") {
		t.Errorf("executed steps: %v", w.SeenSteps)
	}
}

func TestAPermanentlyLostHostIsRemovedAfterATimeout(t *testing.T) {
	w := start(t, "a b c d")
	w.InjectFault(sim.HostDies, "d")
	accept(t, w, parse(t, "a b c"))
	w.Rounds(100)
	if _, member := w.Record.Members["d"]; !member {
		t.Fatal("node d was removed after only 10 seconds")
	}
	w.InjectFault(sim.LeaderMoves, "a")
	w.Rounds(310)
	if err := w.Err(); err != nil {
		t.Fatal(err)
	}
	if _, member := w.Record.Members["d"]; member {
		t.Errorf("node d is never removed: %s", w.PendingWork())
	}
}

func TestTheSameSeedGivesTheSameEvents(t *testing.T) {
	var texts []string
	for range 2 {
		c := sim.NewGenerator(5).Spec(6)
		w := sim.New(5, c)
		w.AllowChanges()
		accept(t, w, c)
		if err := w.Run(1000, 40); err != nil {
			t.Fatal(err)
		}
		texts = append(texts, w.Transcript(100000))
	}
	if diff := cmp.Diff(texts[0], texts[1]); diff != "" {
		t.Error(diff)
	}
}
