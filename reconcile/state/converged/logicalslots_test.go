package converged

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestTheClusterStateFollowsThePrimarysLogicalSlots(t *testing.T) {
	const (
		none                       state.SlotState = ""
		protected, lost, resetting                 = state.SlotProtected, state.SlotLost, state.SlotResetting
	)
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		rule                  string
		before                state.SlotState
		declared, earlierTerm bool
		onPrimary             string // the slot's WAL status; empty if it is absent
		want                  state.SlotState
	}{
		{"a new slot is protected", none, false, false, "reserved", protected},
		{"a client may drop its own slot", protected, false, false, "", none},
		{"a declared slot that is dropped is lost", protected, true, false, "", lost},
		{"a slot that a new primary lacks is lost", protected, false, true, "", lost},
		{"a slot that a new primary has stays protected", protected, false, true, "reserved", protected},
		{"an invalidated slot is lost", protected, false, false, "lost", lost},
		{"a slot stays lost if a client creates it again", lost, false, false, "reserved", lost},
		{"a discarded slot is not lost before it is dropped", state.SlotDiscarded, false, true, "reserved", state.SlotDiscarded},
		{"a discarded slot is lost once it is dropped", state.SlotDiscarded, false, true, "", lost},
		{"a reset waits until an unusable slot is dropped", resetting, true, false, "lost", resetting},
		{"a reset ends when the slot is absent", resetting, true, false, "", none},
		{"a reset keeps a slot that a client has created again", resetting, false, false, "reserved", protected},
	} {
		t.Run(c.rule, func(t *testing.T) {
			rec, obs, cluster := *w.Record, reconciletest.Observe(t, w, ""), *w.Record.Spec
			primary := obs.Nodes["a"]
			slot := pg.Slot{Name: "cdc", Plugin: "pgoutput", Database: "app", WALStatus: c.onPrimary, RestartLSN: primary.Report.Server.LSN}
			if c.onPrimary != "" {
				primary.Report.Server.LogicalSlots = []pg.Slot{
					slot, {Name: "pg_16390_sync_16385_7300000000000000000"}, {Name: "pg_squeeze_slot_5_0"},
				}
			}
			obs.Nodes["a"] = primary
			if rec.Spec = &cluster; c.declared {
				cluster.Slots = []spec.Slot{{Name: "cdc", Plugin: "pgoutput", Database: "app"}}
			}
			if c.before != none {
				rec.Slots = state.LogicalSlots{{SlotDefinition: slot.Definition(), State: c.before, Term: rec.Term}}
			}
			if c.earlierTerm {
				rec.Slots[0].Term--
			}
			progress := state.Progress{Slots: state.ObservedSlotChange(&rec, obs)}
			next := reconciletest.Apply(t, &rec, state.Command{Progress: &progress})
			got, _ := next.Slots.Named("cdc")
			if got.State != c.want || len(next.Slots) > 1 {
				t.Errorf("got %+v, want only cdc in the state %q", next.Slots, c.want)
			}
			a := state.Assignment{Duty: state.Primary{}.Duty(), Config: state.Config{LogicalSlots: cluster.Slots}}
			if creates := len(a.SlotsToCreate(primary.Report.Server, next.Slots)) > 0; creates != (c.declared && c.want == none) {
				t.Errorf("the primary creates the slot: %t", creates)
			}
		})
	}
}

func TestASlotIsDiscardedIfTheOldPrimaryHasWrittenBeyondTheSkippedWAL(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for end, want := range map[pg.LSN]state.SlotState{199: state.SlotProtected, 200: state.SlotDiscarded} {
		rec, obs := *w.Record, reconciletest.Observe(t, w, "")
		fork := state.SlotFork{Position: state.Position{Timeline: 1, LSN: 100}, ResumeLSN: 200}
		rec.Slots = state.LogicalSlots{{SlotDefinition: pg.SlotDefinition{Name: "cdc"}, State: state.SlotProtected, Fork: fork}}
		a, b := obs.Nodes["a"], obs.Nodes["b"]
		a.Report.Server.LogicalSlots = []pg.Slot{{Name: "cdc", RestartLSN: a.Report.Server.LSN}}
		b.Report.Kept = []pg.KeptFiles{{WAL: &pg.DivergedWAL{Timeline: 1, From: 100, To: end}}}
		obs.Nodes["a"], obs.Nodes["b"] = a, b
		if got := state.ObservedSlotChange(&rec, obs).After[0].State; got != want {
			t.Errorf("with diverged WAL up to %s, the slot is %s, want %s", end, got, want)
		}
	}
}
