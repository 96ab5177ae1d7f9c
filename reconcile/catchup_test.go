package reconcile_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAStandbyCatchesUpWithAPrimaryThatIsAlwaysAhead(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, w.Observed()
	rec.Assignments = maps.Clone(rec.Assignments)
	b := rec.Assignments["b"]
	b.CatchingUp = true
	rec.Assignments["b"] = b

	var senders state.WALSenders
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
		senders.Add(standby.Report, 0)
		senders.Add(primary.Report, 0)
		standby.CatchUpLSN = senders.CatchUpLSN("b", "a")
		obs.Nodes["a"], obs.Nodes["b"] = primary, standby

		steps := reconcile.Diff(rec.Spec, &rec, obs).Steps
		if len(steps) != 1 || steps[0].Kind != round.want {
			t.Fatalf("%s: want one step of kind %s, got %+v", round.name, round.want, steps)
		}
		if change := steps[0].Change(); change != nil && change.Assignments[0].Assignment.CatchingUp {
			t.Errorf("%s: CatchingUp is still set", round.name)
		}
	}
	if lsn := senders.CatchUpLSN("b", "c"); lsn != 0 {
		t.Errorf("a position of node a is used for another primary: %s", lsn)
	}
}
