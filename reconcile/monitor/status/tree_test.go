package status_test

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/spec"
)

func TestTheLagOfASiteGrowsWhileItIsDown(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a(site=one) b(site=one) c(site=one) x(site=two) y(site=two) z(site=two)")
	passive := func() status.SiteStatus {
		return status.Of(w.Record, w.Observed(), planner.Plan{}, status.RaftStatus{HasQuorum: true}).Sites[1]
	}
	if s := passive(); s.Active || !slices.Equal(s.Relays, []string{"x"}) || s.LagBytes != 0 || s.LagSeconds != 0 {
		t.Errorf("the current site is %+v", s)
	}
	for _, node := range []string{"x", "y", "z"} {
		w.InjectFault(sim.HostDies, node)
	}
	w.Rounds(100) // 10 s
	if s := passive(); len(s.Relays) > 0 || s.LagBytes <= 0 || s.LagSeconds < 9 || s.LagSeconds > 10 {
		t.Errorf("the lost site is %+v", s)
	}
}

func TestTheLagOfACascadeIsTheSumOfItsConnections(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c(upstream=b)")
	obs := w.Observed()
	for _, node := range []string{"a", "b"} {
		server := obs.Nodes[node].Report.Server
		server.Senders[0].FlushLSN = server.LSN - 100
	}
	c := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes[2]
	if !c.Healthy || c.Upstream != "b" || c.LagBytes != 200 {
		t.Errorf("the status of c is %+v", c)
	}
}

func TestADelayedStandbyServesNoBackupsOrPooledReads(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b(delay=1s)")
	if node, _, err := backups.SourceNode(w.Record, w.Observed(), spec.FromStandby); node != "a" {
		t.Errorf("the backup is taken from %q (error: %v)", node, err)
	}
	if _, _, err := backups.SourceNode(w.Record, w.Observed(), "b"); err == nil {
		t.Error("a backup can be requested from b")
	}
	pooled := *w.Record.Spec
	pooled.Pooler = &spec.Pooler{}
	if readers := pooling.NewReaders(&pooled, "b"); slices.Contains(readers.Standbys, "b") {
		t.Errorf("the readers use %v", readers.Standbys)
	}
}
