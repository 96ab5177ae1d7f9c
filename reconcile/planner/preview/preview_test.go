package preview_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// effects are the parts of a plan that a reviewer relies on.
type effects struct {
	Changes                                  []planner.Change
	Restarts                                 []string
	Destroyed                                int
	WritesInterrupted, Destructive, Rejected bool
}

func effectsOf(p planner.Plan, existing *spec.Cluster) effects {
	e := effects{
		Changes: p.Changes, Destroyed: len(p.Destroyed()),
		WritesInterrupted: p.Summary.WritesInterrupted, Destructive: p.Summary.Destructive, Rejected: p.Rejected(),
	}
	for _, s := range p.Steps {
		if _, exists := existing.Node(s.Node); exists && s.Kind == state.StepRestart {
			e.Restarts = append(e.Restarts, s.Node)
		}
	}
	return e
}

func TestPlanMatchesSimulatedCluster(t *testing.T) {
	restarts, destroys := 0, 0
	for seed := range uint64(60) {
		g := sim.NewGenerator(seed)
		before := g.Spec(1 + int(seed%5))
		w := sim.New(seed, before)
		if err := w.Accept(before); err != nil {
			t.Fatal(err)
		}
		if err := w.Converge(400); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			after := g.Change(before, w.Record.Primary)
			plan, err := preview.Plan(before, after)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			want := effectsOf(planner.Diff(after, w.Record, w.Observed()), before)
			if diff := cmp.Diff(want, effectsOf(plan, before)); diff != "" {
				t.Errorf("seed %d (-simulated +preview):\n%s", seed, diff)
			}
			restarts, destroys = restarts+len(want.Restarts), destroys+want.Destroyed
		}
	}
	if restarts == 0 || destroys == 0 {
		t.Errorf("the changes caused %d restarts and destroyed %d things", restarts, destroys)
	}
}

func TestPlanWarnsOfRemovingLikelyPrimary(t *testing.T) {
	plan, err := preview.Plan(reconciletest.MustSpec(t, "a b c"), reconciletest.MustSpec(t, "b c"))
	warned := slices.ContainsFunc(plan.Warnings, func(w string) bool { return strings.Contains(w, "node a is the primary") })
	if err != nil || plan.Rejected() || !plan.Summary.Destructive || !warned {
		t.Errorf("Plan = %+v, %v; want a destructive plan with a warning about node a", plan, err)
	}
}

func TestPlanDoesNotGuessTheNameOfARestorePoint(t *testing.T) {
	before, after := reconciletest.MustSpec(t, "a b"), reconciletest.MustSpec(t, "a b")
	after.Databases = []spec.Database{{Name: "old", Ensure: spec.Absent}}
	after.Repositories = []spec.Repository{{Name: "main", URL: "file:///backups"}}
	after.Archive = &spec.Archive{Repository: "main"}
	plan, err := preview.Plan(before, after)
	if got := strings.Join(plan.Destroyed(), "; "); err != nil || !strings.Contains(got, "before-drop-REVISION") {
		t.Errorf("the plan destroys %q: %v", got, err)
	}
}

func TestPlanTreatsAdoptedClusterAsRunning(t *testing.T) {
	before, after := reconciletest.MustSpec(t, "a b"), reconciletest.MustSpec(t, "a b; shared_buffers=1GB")
	existing := spec.NewExisting()
	existing.SystemIdentifier = "7301122334455667788"
	before.Bootstrap = &spec.Bootstrap{Existing: &existing}
	after.Bootstrap = before.Bootstrap
	plan, err := preview.Plan(before, after)
	if err != nil || len(plan.Blocked) > 0 || len(plan.Changes) != 1 || plan.Summary.Restarts != 2 {
		t.Errorf("Plan = %+v, %v; want one change and two restarts", plan, err)
	}
}
