package failover_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// While b was down, its data directory was replaced with a clone of the old primary. The clone may lack commits that b
// has acknowledged.
func TestACopiedStandbyDoesNotPromise(t *testing.T) {
	s := newCluster(t, "a b c", "a silent 1m")
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindFailover, "", failover.Consent{})})
	s.runAgents()
	for own, promised := range map[bool]bool{true: true, false: false} {
		b := s.obs.Nodes["b"]
		b.Report.Server = pg.Server{State: pg.ServerStopped}
		b.Report.Data.ControlState, b.Report.Data.Copied = "in production", !own
		s.obs.Nodes["b"] = b
		for _, n := range failover.GatherInput(s.rec, s.obs).Nodes {
			if n.Node == "b" && (n.Promised != promised || n.Reachable != promised) {
				t.Errorf("with its own data %t: %+v", own, n)
			}
		}
	}
}

// The old primary's data directory was replaced with a clone of b. The next primary may still need the WAL that a had.
func TestACopiedDirectoryIsNotTheOldPrimarysData(t *testing.T) {
	s := newCluster(t, "a b c", "")
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindFailover, "", failover.Consent{})})
	s.runAgents()
	a := s.obs.Nodes["a"]
	a.Report.Server = pg.Server{State: pg.ServerStopped}
	a.Report.Data.ControlState = "shut down"
	for own, intact := range map[bool]bool{true: true, false: false} {
		a.Report.Data.Copied = !own
		s.obs.Nodes["a"] = a
		if old := failover.GatherInput(s.rec, s.obs).OldPrimary; old.DataIntact != intact {
			t.Errorf("with its own data %t: %+v", own, old)
		}
	}
}
