package status_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestReceiveLagAndReplayLagAreSeparate(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := reconciletest.Observe(t, w, "a lsn 0/C00")
	a := obs.Nodes["a"]
	a.Report.Server.Senders = []pg.WALSender{{Application: pg.ApplicationName("b"), FlushLSN: 0xB00, ReplayLSN: 0x400}}
	obs.Nodes["a"] = a
	s := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
	if b := s.Nodes[1]; b.LagBytes != 0x100 || b.ReplayLagBytes != 0x800 {
		t.Errorf("status: receive lag %d, replay lag %d", b.LagBytes, b.ReplayLagBytes)
	}
	if b := status.ReplicationOf(w.Record, obs, s).Standbys[0]; b.LagBytes != 0x100 || b.ReplayLagBytes != 0x800 {
		t.Errorf("replication: receive lag %d, replay lag %d", b.LagBytes, b.ReplayLagBytes)
	}
}

func TestStatusNamesTheCauseOfStoppedReplay(t *testing.T) {
	for seen, want := range map[string]string{"b paused": "replay is paused", "b damaged": "its WAL is damaged"} {
		w := reconciletest.ConvergedWorld(t, "a b")
		obs := reconciletest.Observe(t, w, seen)
		b := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes[1]
		if b.Healthy || !strings.Contains(b.Reason, want) {
			t.Errorf("%s: healthy %v, reason %q", seen, b.Healthy, b.Reason)
		}
	}
}
