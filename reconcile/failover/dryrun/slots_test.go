package dryrun_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestPreviewsNameTheLogicalSlotsAtRisk(t *testing.T) {
	const switchover, unplanned = state.KindSwitchover, state.KindFailover
	for _, c := range []struct {
		rule, cluster, copies string
		waits                 bool // the slot has the option failover
		kind                  state.FailoverKind
		target                string
		force                 bool
		to, want              string // want is a part of the warnings and rejections; empty if they must not name the slot
	}{
		{"a switchover prefers a node with a copy", "a b c", "c", false, switchover, "", false, "c", ""},
		{"and is rejected without one", "a b c", "c", false, switchover, "b", false, "", "--to b --force"},
		{"unless it is forced", "a b c", "c", false, switchover, "b", true, "b", "logical slot cdc would be lost"},
		{"a failover prefers a node with a copy", "a b c", "c", true, unplanned, "", false, "c", ""},
		{"and proceeds without one", "a b c", "", true, unplanned, "", false, "b", "logical slot cdc would be lost"},
		{"a consumer may be ahead", "a b c", "bc", false, unplanned, "", false, "b", "may have sent unacknowledged commits after 0/"},
		{"an asynchronous failover discards the slot", "a b c; async", "bc", true, unplanned, "", false, "b", "cdc would be dropped"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, c.cluster)
			rec, obs := *w.Record, reconciletest.Observe(t, w, "")
			slot := pg.Slot{Name: "cdc", Failover: c.waits, RestartLSN: obs.Nodes["a"].Report.Server.LSN}
			rec.Slots = state.LogicalSlots{{SlotDefinition: slot.Definition(), State: state.SlotProtected, Term: rec.Term}}
			primary := rec.Assignments["a"]
			primary.Settings, rec.Assignments = maps.Clone(primary.Settings), maps.Clone(rec.Assignments)
			primary.Settings["synchronized_standby_slots"], rec.Assignments["a"] = "ram_b, ram_c", primary
			for _, node := range strings.Split(c.copies+"a", "") {
				view := obs.Nodes[node]
				view.Report.Server.LogicalSlots = []pg.Slot{slot}
				obs.Nodes[node] = view
			}
			p := dryrun.PreviewOf(&rec, obs, c.kind, c.target, failover.Consent{Unfit: c.force})
			text := fmt.Sprint(p.Warnings, p.Rejections)
			if p.Rejected() != (c.to == "") || c.to != "" && p.To != c.to ||
				!strings.Contains(text, c.want) || c.want == "" && strings.Contains(text, "cdc") {
				t.Errorf("got node %q and %s", p.To, text)
			}
		})
	}
}
