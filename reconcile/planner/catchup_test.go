package planner_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAStandbyCatchesUpWithAPrimaryThatIsAlwaysAhead(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, w.Observed()
	rec.Assignments = maps.Clone(rec.Assignments)
	b := rec.Assignments["b"]
	b.Data.State = state.DataCatchingUp
	rec.Assignments["b"] = b

	var reports state.Reports
	for _, round := range []struct {
		name             string
		standby, primary pg.LSN
		restarted        bool
		want             state.StepKind
	}{
		{"the target is the primary's next position", 0x100, 0x500, false, state.StepFollow},
		{"the standby has not reached the target", 0x400, 0x600, false, state.StepFollow},
		{"a restarted server gets a new target", 0x500, 0x700, true, state.StepFollow},
		{"the standby reaches the target while the primary advances", 0x700, 0x900, false, state.StepConfigure},
	} {
		standby, primary := obs.Nodes["b"], obs.Nodes["a"]
		standby.Report.Server.LSN, primary.Report.Server.LSN = round.standby, round.primary
		if round.restarted {
			standby.Report.Server.PID++
		}
		reports.Add(standby.Report, obs.Now)
		reports.Add(primary.Report, obs.Now)
		standby.CatchUpLSN = reports.Nodes(&rec, obs.Now)["b"].CatchUpLSN
		obs.Nodes["a"], obs.Nodes["b"] = primary, standby

		steps := planner.Diff(rec.Spec, &rec, obs).Steps
		if len(steps) != 1 || steps[0].Kind != round.want {
			t.Fatalf("%s: want one step of kind %s, got %+v", round.name, round.want, steps)
		}
		if change := steps[0].Change(); change != nil && change.Assignments[0].Data.CatchingUp() {
			t.Errorf("%s: CatchingUp is still set", round.name)
		}
	}
	rec.Primary = "c"
	if lsn := reports.Nodes(&rec, obs.Now)["b"].CatchUpLSN; lsn != 0 {
		t.Errorf("a position of node a is used for another primary: %s", lsn)
	}
}
