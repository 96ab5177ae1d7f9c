package planner_test

import (
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestRejectionsPrecedeOtherBlockers(t *testing.T) {
	plan := planner.Plan{Blocked: []planner.Blocker{{Code: state.CodeNodeUnreachable, Node: "a"}}}
	plan = planner.Reject(plan, map[string]string{"b": "it would not start", "c": "it would not start"})
	var nodes []string
	for _, b := range plan.Blocked {
		nodes = append(nodes, b.Node)
	}
	if diff := cmp.Diff([]string{"b", "c", "a"}, nodes); diff != "" {
		t.Errorf("the nodes of the blockers (-want +got):\n%s", diff)
	}
}

func TestDeclaredLogicalSlotsCountTowardTheLimit(t *testing.T) {
	declared := spec.Slot{Name: "feed", Plugin: "pgoutput", Database: "postgres"}
	for keepsDeclared, want := range map[bool]bool{true: true, false: false} {
		w := withSlots(t, 15, declared)
		obs := observedWithSlots(t, w)
		primary := obs.Nodes["a"]
		server := &primary.Report.Server
		server.LogicalSlots = []pg.Slot{{Name: declared.Name}}
		for i := range 20 {
			server.LogicalSlots = append(server.LogicalSlots, pg.Slot{Name: "client" + strconv.Itoa(i)})
		}
		obs.Nodes["a"] = primary

		desired := *w.Record.Spec
		oneTooFew := len(server.Slots) + len(server.LogicalSlots) - 1
		desired.Postgres.Parameters = map[string]string{"max_replication_slots": strconv.Itoa(oneTooFew), "wal_level": "logical"}
		if !keepsDeclared {
			desired.Slots = nil
		}
		if plan := planner.Diff(&desired, w.Record, obs); plan.Rejected() != want {
			t.Errorf("the slot stays declared: %t; got %+v, want a rejection: %t", keepsDeclared, plan.Blocked, want)
		}
	}
}
