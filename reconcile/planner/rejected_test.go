package planner_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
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

func TestDeclaredSlotsCountTowardTheLimit(t *testing.T) {
	declared := spec.Slot{Name: "feed", Plugin: "pgoutput", Database: "postgres"}
	for _, rule := range []struct {
		name  string
		slots []spec.Slot
		spare int // the limit, less the slots that exist
		want  bool
	}{
		{"the slot stays", []spec.Slot{declared}, -1, true},
		{"the slot is dropped", nil, -1, false},
		{"a new slot does not fit", []spec.Slot{declared, {Name: "more"}}, 0, true},
		{"a new slot fits", []spec.Slot{declared, {Name: "more"}}, 1, false},
	} {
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
		limit := len(server.Slots) + len(server.LogicalSlots) + rule.spare
		desired.Postgres.Parameters = map[string]string{"max_replication_slots": strconv.Itoa(limit), "wal_level": "logical"}
		desired.Slots = rule.slots
		if plan := planner.Diff(&desired, w.Record, obs); plan.Rejected() != rule.want {
			t.Errorf("%s: got %+v, want a rejection: %t", rule.name, plan.Blocked, rule.want)
		}
	}
}

func TestTheSpecOfALocalCopyIsRejectedWithTheCommandThatChangesIt(t *testing.T) {
	rec := *reconciletest.ConvergedWorld(t, "a").Record
	for original, local := range map[string]string{
		"orders":                "orders-dev",
		strings.Repeat("o", 50): strings.Repeat("o", 40) + "-dev",
	} {
		desired := *rec.Spec
		rec.Cluster, desired.Name = local, original
		got := planner.Rejections(&rec, &desired)
		if len(got) != 1 || !strings.Contains(got[0].Reason, "ramctrl dev up") {
			t.Errorf("%s: got the rejections %+v, want one that names ramctrl dev up", local, got)
		}
	}
}
