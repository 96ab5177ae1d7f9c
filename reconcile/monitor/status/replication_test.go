package status_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestReplicationOf(t *testing.T) {
	describe := func(r status.Replication) string {
		lines := []string{fmt.Sprintf("%s, any %d of %v", r.Primary, r.SyncStandbys, r.Synchronous)}
		for _, s := range r.Standbys {
			lines = append(lines, fmt.Sprintf("%d %s %s from %q, lag %d %.1fs, %s", s.ID, s.Node, s.Receiver, s.Upstream, s.LagBytes, s.LagSeconds, s.Sync))
		}
		for _, s := range r.Slots {
			lines = append(lines, fmt.Sprintf("slot %s keeps %d, logical %t", s.Name, s.RetainedBytes, s.Logical))
		}
		return strings.Join(lines, "\n")
	}
	w := reconciletest.ConvergedWorld(t, "a b c w(witness)")
	obs := reconciletest.Observe(t, w, "c idle")
	primary := obs.Nodes["a"]
	end := primary.Report.Server.LSN
	primary.Report.Server.Senders = []pg.WALSender{{Application: pg.ApplicationName("b"), State: "streaming", FlushLSN: end - 10, ReplayLag: 1500 * time.Millisecond}}
	primary.Report.Server.Slots = []pg.Slot{{Name: "ram_b", RestartLSN: end - 20}, {Name: "fresh"}}
	primary.Report.Server.LogicalSlots = []pg.Slot{{Name: "cdc", RestartLSN: end - 30}}
	obs.Nodes["a"] = primary
	got := status.ReplicationOf(w.Record, obs, status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}))
	want := `a, any 1 of [b c]
2 b streaming from "a", lag 10 1.5s, quorum
3 c stopped from "a", lag 0 -1.0s, quorum
slot ram_b keeps 20, logical false
slot fresh keeps 0, logical false
slot cdc keeps 30, logical true`
	if diff := cmp.Diff(want, describe(got)); diff != "" {
		t.Error(diff)
	}
}
