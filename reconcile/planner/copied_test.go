package planner_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// copies turn the description of a standby's data directory into those of various copies.
var copies = map[string]func(*pg.DataDirectory){
	"a copy of a standby": func(*pg.DataDirectory) {},
	"a base backup without standby.signal": func(d *pg.DataDirectory) {
		d.ControlState, d.Standby, d.BackupLabel = "in production", false, true
	},
	"a base backup from before ram": func(d *pg.DataDirectory) { d.Generation, d.BackupLabel = 0, true },
	"a snapshot of the primary":     func(d *pg.DataDirectory) { d.ControlState, d.Standby = "in production", false },
}

func stepOf(p planner.Plan, id string) (found planner.Step, is bool) {
	i := slices.IndexFunc(p.Steps, func(s planner.Step) bool { return s.ID == id })
	if i < 0 {
		return found, false
	}
	return p.Steps[i], true
}

func TestCopiedDataBlocksANewNode(t *testing.T) {
	c := addNode(t)
	for name, change := range copies {
		t.Run(name, func(t *testing.T) {
			data := c.world.Observed().Nodes["b"].Report.Data
			data.Copied = true
			change(&data)
			p := c.plan(data)
			if stepsOf(p) != "" || !blocks(p, "no longer uses such copies: move it away, and run ramctrl apply") {
				t.Errorf("got steps %q and blockers %v, want only a blocker", stepsOf(p), p.Blocked)
			}
		})
	}
}

// A standby's data directory was replaced while ramd was stopped.
func TestCopiedDataIsReplacedOnlyOnRequest(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for name, change := range copies {
		t.Run(name, func(t *testing.T) {
			obs := w.Observed()
			b := obs.Nodes["b"]
			b.Report.Data.Copied = true
			change(&b.Report.Data)
			b.Report.Server = pg.Server{State: pg.ServerStopped}
			obs.Nodes["b"] = b
			p := planner.Diff(w.Record.Spec, w.Record, obs)
			advised := slices.ContainsFunc(p.Blocked, func(b planner.Blocker) bool {
				return strings.Contains(b.Reason, "ramctrl nodes reinit b")
			})
			changed := slices.ContainsFunc(p.Steps, func(s planner.Step) bool { return s.Node == "b" })
			if changed || !advised {
				t.Errorf("got steps %+v and blockers %v, want only a blocker for b", p.Steps, p.Blocked)
			}
			rec := reconciletest.Apply(t, w.Record, state.Command{
				RequestAction: &state.RequestAction{Trigger: state.TriggerReinit, Nodes: []string{"b"}},
			})
			if _, cloned := stepOf(planner.Diff(rec.Spec, rec, obs), "clone/b"); !cloned {
				t.Error("the directory is not replaced at an operator's request")
			}
		})
	}
}
