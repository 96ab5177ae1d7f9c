package planner_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// An unknown PostgreSQL version may have different defaults. A standby's minimum settings follow from the default that
// its primary reports, not from a guess that no restart could satisfy.
func TestMinimumsUseTheDefaultsThatServersReport(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	for name, v := range obs.Nodes {
		v.Report.Server.Settings["max_locks_per_transaction"] = "999"
		v.Report.Server.Defaults = pg.StandbyMinimum{MaxConnections: 100, MaxLocksPerTransaction: 999, MaxWALSenders: 10, MaxWorkerProcesses: 8}
		obs.Nodes[name] = v
	}
	if plan := planner.Diff(w.Record.Spec, w.Record, obs); len(plan.Steps) != 0 {
		t.Errorf("the plan has steps although all servers use PostgreSQL's default: %+v", plan.Steps)
	}
}

func TestMinimumsStayWhileAStandbyCatchesUp(t *testing.T) {
	for data, want := range map[state.DataState]bool{state.DataCatchingUp: true, state.DataComplete: false} {
		w := reconciletest.ConvergedWorld(t, "a b")
		a := w.Record.Assignments["b"]
		a.Settings, a.Data.State = maps.Clone(a.Settings), data
		a.Settings["max_connections"] = "500"
		w.Record.Assignments["b"] = a
		s, _ := stepOf(planner.Diff(w.Record.Spec, w.Record, w.Observed()), "configure/b")
		if kept := s.Change() == nil || s.Change().Assignments[0].Settings["max_connections"] == "500"; kept != want {
			t.Errorf("data state %q: the value is kept: %t, want %t", data, kept, want)
		}
	}
}
