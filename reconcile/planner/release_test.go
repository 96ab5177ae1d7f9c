package planner_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// newReleased returns a cluster of primary a and two standbys that has accepted a spec with release_to, and the
// previous spec.
func newReleased(t *testing.T) (c *adopted, before *spec.Cluster) {
	t.Helper()
	c = newAdoption(t)
	for range 20 {
		c.runLeader()
		c.runAgents()
	}
	before = c.rec.Spec
	next := *before
	next.ReleaseTo = spec.ReleaseToService
	if plan := planner.Diff(&next, c.rec, c.obs); plan.Rejected() {
		t.Fatalf("rejected: %q", sim.PlanLines(plan))
	}
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Spec: &next, Base: c.rec.Revision, Trigger: state.TriggerRelease}})
	return c, before
}

func TestAPartialAdoptionIsCompletedBeforeTheRelease(t *testing.T) {
	c := newAdoption(t)
	c.runLeader()
	c.runAgents()
	next := *c.rec.Spec
	next.ReleaseTo = spec.ReleaseToService
	plan := planner.Diff(&next, c.rec, c.obs)
	if !plan.Rejected() || !strings.Contains(plan.Blocked[0].Reason, "complete the adoption with ramctrl apply") {
		t.Errorf("got plan %q, want a rejection that mentions the adoption", sim.PlanLines(plan))
	}
}

// Only the node can determine whether its original postgresql.conf is obsolete.
func TestReleasePlanNamesBothOutcomesForTheConfiguration(t *testing.T) {
	c, _ := newReleased(t)
	step, _ := stepOf(planner.Diff(c.rec.Spec, c.rec, c.obs), "release/b")
	details := strings.Join(step.Details, "\n")
	for _, want := range []string{"restores the original postgresql.conf", "writes a complete new one"} {
		if !strings.Contains(details, want) {
			t.Errorf("the details lack %q:\n%s", want, details)
		}
	}
}

func TestServersAreReleasedStandbysFirst(t *testing.T) {
	c, before := newReleased(t)
	var order []string
	for range 10 {
		order = append(order, c.runLeader()...)
		names := c.rec.Assignments["a"].Settings[pgconf.SyncNamesSetting]
		for _, name := range []string{"b", "c"} {
			known := c.obs.Nodes[name].Report.Server.Receiver.Slot
			if !strings.Contains(names, `"`+known+`"`) && c.rec.Assignments["a"].Release() == nil {
				t.Errorf("after %q commits wait for %s, and node %s is %s", order, names, name, known)
			}
		}
		lost := state.Observed{Nodes: maps.Clone(c.obs.Nodes), Raft: c.obs.Raft, Primary: state.PrimaryHealth{SinceContact: time.Hour, ProbesFailed: true}}
		lost.Nodes["a"] = state.NodeView{Report: c.obs.Nodes["a"].Report, Reported: true, SinceReport: time.Hour}
		if next := failover.Decide(c.rec, lost); next.Begin != nil || next.Complete != nil {
			t.Fatalf("after %q a failover begins: %+v", order, next)
		}
		if a := c.rec.Assignments["b"]; a.Upstream().Slot != "ram_b" {
			t.Errorf("if its release fails, b uses slot %s, and ram_b retains WAL needlessly", a.Upstream().Slot)
		}
		c.runAgents()
	}
	if diff := cmp.Diff([]string{"configure/a", "release/b", "configure/a", "release/c", "configure/a", "release/a"}, order); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !plan.Empty() || len(plan.Blocked) > 0 {
		t.Errorf("remaining steps: %q", sim.PlanLines(plan))
	}
	if plan := planner.Diff(before, c.rec, c.obs); !plan.Rejected() {
		t.Errorf("a spec is accepted for released servers: %q", sim.PlanLines(plan))
	} else if reason := plan.Blocked[0].Reason; !strings.Contains(reason, "KEEP") || strings.Contains(reason, "remove its directories") {
		t.Errorf("the message could lead an operator to delete data: %s", reason)
	}
}

func TestReleaseRequiresAHealthyClusterAndNoOtherChange(t *testing.T) {
	c, before := newReleased(t)
	if plan := planner.Diff(before, c.rec, c.obs); plan.Rejected() {
		t.Errorf("the release cannot be reverted before its first step: %q", sim.PlanLines(plan))
	}
	for name, change := range map[string]func(*adopted, *spec.Cluster){
		"together with another change": func(_ *adopted, next *spec.Cluster) { next.Failover.Automatic = false },
		"while a standby is lost": func(c *adopted, _ *spec.Cluster) {
			c.obs.Nodes["b"] = state.NodeView{Report: c.obs.Nodes["b"].Report, Reported: true, SinceReport: time.Hour}
		},
	} {
		c, before := newReleased(t)
		rec := *c.rec
		rec.Spec = before
		next := *before
		next.Nodes = slices.Clone(before.Nodes)
		next.ReleaseTo = spec.ReleaseToService
		change(c, &next)
		if plan := planner.Diff(&next, &rec, c.obs); !plan.Rejected() {
			t.Errorf("%s: got plan %q, want a rejection", name, sim.PlanLines(plan))
		}
	}
}
