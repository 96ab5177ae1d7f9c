package planner_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// applyOrigin accepts an origin block, or its removal, and runs until the plan is empty or awaits a window.
func applyOrigin(t *testing.T, w *sim.World, origin *spec.Origin) {
	t.Helper()
	if err := errors.Join(w.AcceptOrigin(origin), w.Recover(6000), w.Run(200, 0)); err != nil {
		t.Fatal(err)
	}
}

func followingWorld(t *testing.T, text string) *sim.World {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, text+"; wal_level=logical")
	applyOrigin(t, w, sim.NewOrigin(""))
	return w
}

func plannedStep(t *testing.T, p planner.Plan, id string) planner.Step {
	t.Helper()
	i := slices.IndexFunc(p.Steps, func(s planner.Step) bool { return s.ID == id })
	if i < 0 {
		t.Fatalf("the plan lacks step %s: %+v", id, p)
	}
	return p.Steps[i]
}

func wantStepState(t *testing.T, rec *state.Record, id string, want state.StepState) state.RunStep {
	t.Helper()
	run := rec.Runs[len(rec.Runs)-1]
	i := run.Step(id)
	if i < 0 || run.Steps[i].State != want {
		t.Fatalf("step %s is not %s in %+v", id, want, run)
	}
	return run.Steps[i]
}

func TestAFirstSpecCopiesAndThenCutsOver(t *testing.T) {
	c := sim.WithOrigin(reconciletest.MustSpec(t, "a b c"), sim.NewOrigin(spec.SideCluster))
	p := planner.Diff(c, &state.Record{}, state.Observed{})
	if after := plannedStep(t, p, "copy/orders").After; !slices.Contains(after, "init/a") {
		t.Errorf("the copy comes after %v", after)
	}
	if after := plannedStep(t, p, "cutover/orders").After; !slices.Contains(after, "copy/orders") {
		t.Errorf("the cutover comes after %v", after)
	}
}

func TestAMigrationFromItsDeclarationToItsRemoval(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	p := planner.Diff(sim.WithOrigin(w.Record.Spec, sim.NewOrigin("")), w.Record, w.Observed())
	if after := plannedStep(t, p, "copy/orders").After; !slices.Contains(after, "restart/a") {
		t.Errorf("the copy comes after %v, and not after the restart for wal_level", after)
	}
	for _, want := range []string{"the origin was not checked", "migrations are experimental"} {
		if !strings.Contains(strings.Join(p.Warnings, "\n"), want) {
			t.Errorf("the warnings %q lack %q", p.Warnings, want)
		}
	}
	applyOrigin(t, w, sim.NewOrigin(""))
	wantStepState(t, w.Record, "copy/orders", state.StepDone)
	applyOrigin(t, w, sim.NewOrigin(spec.SideCluster))
	wantStepState(t, w.Record, "cutover/orders", state.StepDone)
	applyOrigin(t, w, nil)
	wantStepState(t, w.Record, "detach/orders", state.StepDone)
	if open := w.OpenSides(); !slices.Equal(open, []spec.Side{spec.SideCluster}) {
		t.Errorf("the open sides are %v", open)
	}
}

func TestServeFromWaitsForTheMaintenanceWindow(t *testing.T) {
	w := followingWorld(t, withWindow)
	p := planner.Diff(sim.WithOrigin(w.Record.Spec, sim.NewOrigin(spec.SideCluster)), w.Record, w.Observed())
	if !plannedStep(t, p, "cutover/orders").Deferred {
		t.Error("the preview does not defer the cutover")
	}
	applyOrigin(t, w, sim.NewOrigin(spec.SideCluster))
	if open := w.OpenSides(); !slices.Equal(open, []spec.Side{spec.SideOrigin}) || w.Record.Run.Window == nil {
		t.Fatalf("outside the window, the open sides are %v, and the run is %+v", open, w.Record.Run)
	}
	w.SetClock(2 * time.Hour)
	if err := w.Recover(6000); err != nil {
		t.Fatal(err)
	}
	if open := w.OpenSides(); !slices.Equal(open, []spec.Side{spec.SideCluster}) {
		t.Errorf("in the window, the open sides are %v", open)
	}
}

func TestAFailedCutoverIsNotRepeated(t *testing.T) {
	w := followingWorld(t, "a b c")
	w.InjectFault(sim.OriginUnreachable, "a")
	if err := errors.Join(w.AcceptOrigin(sim.NewOrigin(spec.SideCluster)), w.Run(300, 0)); err != nil {
		t.Fatal(err)
	}
	if s := wantStepState(t, w.Record, "cutover/orders", state.StepDropped); s.Incomplete == "" {
		t.Errorf("the step has no reason: %+v", s)
	}
	unrelated := sim.NewOrigin(spec.SideCluster)
	unrelated.Port = 5433
	applyOrigin(t, w, unrelated)
	if open := w.OpenSides(); !slices.Equal(open, []spec.Side{spec.SideOrigin}) {
		t.Errorf("the open sides are %v", open)
	}
}

// An operation supersedes one of the same kind, whose request would be lost.
func TestRequestedCutoversStartOneAtATime(t *testing.T) {
	w := followingWorld(t, "a b c")
	c := sim.WithOrigin(w.Record.Spec, sim.NewOrigin(spec.SideCluster))
	c.Databases = append(c.Databases, spec.Database{Name: "sales", Origin: sim.NewOrigin(spec.SideCluster)})
	rec := reconciletest.Apply(t, w.Record, state.Command{AcceptSpec: &state.AcceptSpec{Spec: c, Base: w.Record.Revision}})
	rec.Migrations[1].Stage = state.MigrationFollow
	starts := 0
	for _, s := range planner.ReadySteps(planner.Diff(rec.Spec, rec, w.Observed())) {
		if u := s.Change().Operation; u != nil && u.Kind == migration.Name {
			starts++
		}
	}
	if starts != 1 {
		t.Errorf("one plan starts %d cutovers", starts)
	}
}

func TestARemovalThatLeavesObjectsOnTheOriginIsNotDone(t *testing.T) {
	w := followingWorld(t, "a b c")
	w.InjectFault(sim.OriginUnreachable, "a")
	if err := errors.Join(w.AcceptOrigin(nil), w.Run(100, 0)); err != nil {
		t.Fatal(err)
	}
	rec, obs := w.Record, w.Observed()
	view := obs.Nodes["a"]
	view.Report.Migrations = slices.Clone(view.Report.Migrations)
	view.Report.Migrations[0].Result = state.MigrationDone
	view.Report.Migrations[0].Leftovers = []string{"DROP PUBLICATION p;"}
	obs.Nodes["a"] = view
	for range 2 {
		progress := planner.UpdateRun(rec, obs, planner.Diff(rec.Spec, rec, obs))
		rec = reconciletest.Apply(t, rec, state.Command{Progress: &progress})
	}
	s := wantStepState(t, rec, "detach/orders", state.StepDropped)
	if !strings.Contains(s.Incomplete, "DROP PUBLICATION p;") || len(rec.Migrations) > 0 {
		t.Errorf("got the step %+v and the migrations %+v", s, rec.Migrations)
	}
}

func TestRejectedChangesOfAMigration(t *testing.T) {
	w := followingWorld(t, "a b c")
	for want, change := range map[string]func(*spec.Origin, *state.Record, *state.Observed){
		"its database or user":    func(o *spec.Origin, _ *state.Record, _ *state.Observed) { o.User = "ann" },
		"needs cluster version 7": func(_ *spec.Origin, rec *state.Record, _ *state.Observed) { rec.Format = 6 },
		"lacks a right": func(_ *spec.Origin, _ *state.Record, obs *state.Observed) {
			check := state.MigrationCheck{Database: sim.MigratedDatabase, Blockers: []string{"the user lacks a right"}}
			obs.HostChecks = map[string]state.HostCheck{"a": {Migrations: []state.MigrationCheck{check}}}
		},
		"no longer follows": func(o *spec.Origin, rec *state.Record, _ *state.Observed) {
			o.ServeFrom = spec.SideCluster
			rec.Migrations[0].Stage = state.MigrationDetached
		},
		"requires the way back": func(o *spec.Origin, rec *state.Record, _ *state.Observed) {
			o.ServeFrom = spec.SideOrigin
			o.Reverse = new(false)
			rec.Migrations[0].Serving = spec.SideCluster
		},
	} {
		origin, rec, obs := sim.NewOrigin(""), *w.Record, w.Observed()
		origin.Port = 5433
		rec.Migrations = slices.Clone(rec.Migrations)
		change(origin, &rec, &obs)
		p := planner.Diff(sim.WithOrigin(rec.Spec, origin), &rec, obs)
		if !slices.ContainsFunc(p.Blocked, func(b planner.Blocker) bool { return b.Rejected && strings.Contains(b.Reason, want) }) {
			t.Errorf("no rejection has %q: %+v", want, p.Blocked)
		}
	}
}
