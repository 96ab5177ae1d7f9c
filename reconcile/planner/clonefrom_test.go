package planner_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestCloneFromChoosesTheSource(t *testing.T) {
	damageOf := func(id string) map[string]state.Survey {
		return map[string]state.Survey{"main": {Damage: []state.Damage{{Object: id}}}}
	}
	cloning := func(surveys map[string]state.Survey) func(*state.Record) {
		return func(r *state.Record) {
			b := r.Assignments["b"]
			b.Data.Generation++
			b.Data.Source = state.RestoreFrom(&state.RestoreSource{Repository: "main", Backup: "x"})
			r.Assignments["b"] = b
			r.Surveys = surveys
		}
	}
	var problem *state.Problem
	impossible := func(step state.StepKind) func(*state.Record) {
		return func(r *state.Record) {
			cloning(nil)(r)
			*problem = state.Problem{Step: step, Impossible: true}
		}
	}
	for name, test := range map[string]struct {
		change func(*state.Record)
		want   string
	}{
		"a usable backup":  {func(*state.Record) {}, "repository main"},
		"the default":      {func(r *state.Record) { r.Spec.Replication.CloneFrom = "" }, "a"},
		"no backup":        {func(r *state.Record) { r.Catalogs = nil }, "a"},
		"a damaged backup": {func(r *state.Record) { r.Catalogs["main"].Backups[0].Invalid = "damaged" }, "a"},
		"a request":        {func(r *state.Record) { r.Requests = map[string]state.Request{"b": {Reinit: true}} }, "a"},

		"a backup with surveyed damage":           {func(r *state.Record) { r.Surveys = damageOf("x") }, "a"},
		"a failing clone":                         {cloning(nil), "repository main"},
		"a failing clone from a damaged backup":   {cloning(damageOf("x")), "a"},
		"a failing clone beside a damaged backup": {cloning(damageOf("y")), "repository main"},
		"damage that only the node has found":     {impossible(state.StepRestore), "a"},
		"the rewind that has led to the clone":    {impossible(state.StepRewind), "repository main"},
		"a standby that never caught up": {func(r *state.Record) {
			b := r.Assignments["b"]
			b.Data.State = state.DataCatchingUp
			r.Assignments["b"] = b
		}, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			obs := w.Observed()
			b := obs.Nodes["b"]
			b.Report.Data.Rewinding = true
			problem = &state.Problem{Step: state.StepRestore}
			b.Report.Problem = problem
			obs.Nodes["b"] = b
			rec, desired := *w.Record, *w.Record.Spec
			desired.Repositories = []spec.Repository{spec.NewRepository("main")}
			desired.Archive = &spec.Archive{Repository: "main"}
			desired.Replication.CloneFrom = spec.CloneFromBackup
			rec.Spec = &desired
			rec.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{{ID: "x"}}}}
			test.change(&rec)
			if step, _ := stepOf(planner.Diff(rec.Spec, &rec, obs), "clone/b"); step.From != test.want {
				t.Errorf("b is cloned from %q, want %q", step.From, test.want)
			}
		})
	}
}
