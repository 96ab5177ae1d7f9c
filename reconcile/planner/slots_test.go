package planner_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// withSlots returns a cluster of a, b and the witness w that has converged to a spec with the given slots.
func withSlots(t *testing.T, version int, slots ...spec.Slot) *sim.World {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b w(witness)")
	changed := *w.Record.Spec
	changed.Postgres.Version, changed.Slots = version, slots
	w.Record.Spec = &changed
	for range 10 {
		obs := observedWithSlots(t, w)
		steps := planner.ReadySteps(planner.Diff(&changed, w.Record, obs))
		if len(steps) == 0 {
			return w
		}
		for _, s := range steps {
			for _, a := range s.Change().Assignments {
				w.Record.Assignments[a.Node] = a
			}
		}
	}
	t.Fatal("the cluster does not converge")
	return nil
}

// observedWithSlots returns the leader's observations once every node has applied its assignment.
func observedWithSlots(t *testing.T, w *sim.World) state.Observed {
	t.Helper()
	obs := reconciletest.Observe(t, w, "")
	for name, view := range obs.Nodes {
		a, r := w.Record.Assignments[name], &view.Report
		r.Serial, r.WrittenSerial, r.LoadedSerial, r.AppliedSerial, r.StartedSerial = a.Serial, a.Serial, a.Serial, a.Serial, a.Serial
		r.Server.Slots, r.Server.LogicalSlots = nil, nil
		for _, slot := range a.Slots {
			r.Server.Slots = append(r.Server.Slots, pg.Slot{Name: slot, WALStatus: "reserved"})
		}
		for _, slot := range a.LogicalSlots {
			if a.Role() == state.RolePrimary {
				r.Server.LogicalSlots = append(r.Server.LogicalSlots, pg.Slot{Name: slot.Name})
			}
		}
		obs.Nodes[name] = view
	}
	return obs
}

var (
	barman  = spec.Slot{Name: "barman"}
	changes = spec.Slot{Name: "changes", Plugin: "pgoutput", Database: "app"}
)

func TestPromotableNodesKeepDeclaredPhysicalSlots(t *testing.T) {
	w := withSlots(t, 15, barman)
	for node, want := range map[string][]string{"a": {"barman", "ram_b"}, "b": {"barman", "ram_a"}} {
		if diff := cmp.Diff(want, w.Record.Assignments[node].Slots); diff != "" {
			t.Errorf("node %s (-want +got):\n%s", node, diff)
		}
	}
}

func TestASlotThatIsNoLongerDeclaredIsDroppedOnce(t *testing.T) {
	w := withSlots(t, 15, barman)
	before := observedWithSlots(t, w)
	without := *w.Record.Spec
	without.Slots = nil
	plan := planner.Diff(&without, w.Record, before)
	for _, s := range planner.ReadySteps(plan) {
		change := s.Change().Assignments[0]
		if diff := cmp.Diff([]string{"barman"}, change.DropSlots); diff != "" || !strings.Contains(s.Reason, "drop slot barman") {
			t.Errorf("%s: %s (-want +got):\n%s", s.ID, s.Reason, diff)
		}
		w.Record.Assignments[change.Node] = change
	}
	w.Record.Spec = &without

	still := observedWithSlots(t, w)
	for name, view := range still.Nodes {
		view.Report.Server.Slots = before.Nodes[name].Report.Server.Slots
		view.Report.AppliedSerial--
		still.Nodes[name] = view
	}
	if steps := planner.ReadySteps(planner.Diff(&without, w.Record, still)); len(steps) > 0 {
		t.Errorf("while the nodes drop the slot: %+v", steps)
	}
	for _, s := range planner.ReadySteps(planner.Diff(&without, w.Record, observedWithSlots(t, w))) {
		change := s.Change().Assignments[0]
		if len(change.DropSlots) > 0 {
			t.Errorf("%s drops the slot again", s.ID)
		}
		w.Record.Assignments[change.Node] = change
	}
	if plan := planner.Diff(&without, w.Record, observedWithSlots(t, w)); !plan.Empty() {
		t.Errorf("the cluster does not converge: %+v", plan.Steps)
	}
}

func TestMissingLogicalSlotsAreCreatedOnThePrimary(t *testing.T) {
	w := withSlots(t, 15, changes)
	obs := observedWithSlots(t, w)
	if plan := planner.Diff(w.Record.Spec, w.Record, obs); !plan.Empty() {
		t.Errorf("steps although the slot exists: %+v", plan.Steps)
	}
	primary := obs.Nodes["a"]
	primary.Report.Server.LogicalSlots, primary.Report.Objects = nil, &state.ObjectReport{
		Revision: w.Record.Revision, Problems: []string{"there is no database app"},
	}
	obs.Nodes["a"] = primary
	plan := planner.Diff(w.Record.Spec, w.Record, obs)
	if len(plan.Steps) != 1 || plan.Steps[0].Summary != "create 1 logical slot on node a: changes" {
		t.Errorf("got steps %+v, want one that creates the slot", plan.Steps)
	}
	if len(plan.Blocked) != 1 || plan.Blocked[0].Reason != "node a: there is no database app" {
		t.Errorf("got blockers %+v, want one about the missing database", plan.Blocked)
	}
}

// Servers with logical slots do not start with a lower wal_level.
func TestTheWALLevelStaysUntilTheLastLogicalSlotIsGone(t *testing.T) {
	w := withSlots(t, 17, changes)
	without := *w.Record.Spec
	without.Slots = nil
	obs := observedWithSlots(t, w)
	plan := planner.Diff(&without, w.Record, obs)
	if len(plan.Blocked) > 0 || len(planner.ReadySteps(plan)) == 0 {
		t.Fatalf("got plan %+v, want ready steps and no blockers", plan)
	}
	for _, id := range []string{"restart/a", "restart/b"} {
		if !slices.ContainsFunc(plan.Steps, func(s planner.Step) bool { return s.ID == id && strings.Contains(s.Reason, "wal_level") }) {
			t.Errorf("the plan does not show %s: %+v", id, plan.Steps)
		}
	}
	settings := func() string {
		var list []string
		for _, node := range []string{"a", "b"} {
			s := w.Record.Assignments[node].Settings
			list = append(list, s["wal_level"])
		}
		return strings.Join(list, " ")
	}
	for _, s := range planner.ReadySteps(plan) {
		w.Record.Assignments[s.Node] = s.Change().Assignments[0]
	}
	if got := settings(); got != "logical logical" {
		t.Errorf("while the slot is dropped: %s", got)
	}
	w.Record.Spec = &without
	for range 5 {
		for _, s := range planner.ReadySteps(planner.Diff(&without, w.Record, observedWithSlots(t, w))) {
			w.Record.Assignments[s.Node] = s.Change().Assignments[0]
		}
	}
	if got := settings(); got != "replica replica" {
		t.Errorf("at the end: %s", got)
	}
}

func TestASlotKeepsItsPluginAndDatabase(t *testing.T) {
	w := withSlots(t, 15, changes)
	other := *w.Record.Spec
	other.Slots = []spec.Slot{{Name: "changes", Plugin: "pgoutput", Database: "other"}}
	rejected := planner.Rejections(w.Record, &other)
	if !slices.ContainsFunc(rejected, func(o planner.Blocker) bool { return strings.Contains(o.Reason, "slot changes cannot change") }) {
		t.Errorf("got rejections %+v, want one about the slot", rejected)
	}
}

func TestANewSlotIsNoWorkForTheStandbysUntilItHasLasted(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		rule     string
		slot     pg.Slot
		declared bool
		age      time.Duration
		copied   bool
	}{
		{"a new slot", pg.Slot{Name: "tool"}, false, 0, false},
		{"just under a minute", pg.Slot{Name: "tool"}, false, 59 * time.Second, false},
		{"a minute", pg.Slot{Name: "tool"}, false, time.Minute, true},
		{"a new leader whose clock is far behind", pg.Slot{Name: "tool"}, false, -time.Hour, true},
		{"the option failover", pg.Slot{Name: "cdc", Failover: true}, false, 0, true},
		{"a slot that is then declared", pg.Slot{Name: "cdc"}, true, 0, true},
	} {
		t.Run(c.rule, func(t *testing.T) {
			obs := reconciletest.Observe(t, w, "")
			obs.Now = time.Unix(1_800_000_000, 0)
			primary := obs.Nodes["a"]
			c.slot.RestartLSN = primary.Report.Server.LSN
			primary.Report.Server.LogicalSlots = []pg.Slot{c.slot}
			obs.Nodes["a"] = primary
			rec := *w.Record
			rec.Slots = state.ObservedSlotChange(&rec, obs).After
			if c.declared {
				desired := *rec.Spec
				desired.Slots = []spec.Slot{{Name: c.slot.Name, Plugin: "pgoutput", Database: "postgres"}}
				rec.Spec = &desired
			}
			obs.Now = obs.Now.Add(c.age)
			if change := state.ObservedSlotChange(&rec, obs); change != nil {
				rec.Slots = change.After
			}
			steps := planner.Diff(rec.Spec, &rec, obs).Steps
			onStandby := func(s planner.Step) bool { return s.Node == "b" }
			if hasWork := slices.ContainsFunc(steps, onStandby); hasWork != c.copied {
				t.Errorf("the steps are %+v", steps)
			}
			// A switchover must not lose it unnoticed.
			if missing := rec.Slots.MissingOn(obs.Nodes["b"].Report.Server); len(missing) != 1 {
				t.Errorf("node b lacks the slots %q", missing)
			}
		})
	}
}
