package planner_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

func TestLateStandbyIsAdoptedAfterItsPrimary(t *testing.T) {
	c := newAdoptionWith(t, "a b")
	a := c.obs.Nodes["a"]
	a.Report.Server.Senders = []pg.WALSender{{Application: "b", State: "streaming"}, {Application: "other", State: "streaming"}}
	c.obs.Nodes["a"] = a
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); len(plan.Warnings) != 1 || !strings.Contains(plan.Warnings[0], "1 WAL receiver among b (from a), other (from a)") {
		t.Errorf("no warning about the standby without a node: %q", plan.Warnings)
	}
	c.obs.Nodes["c"] = externalView("c")
	for range 20 {
		c.runLeader()
		c.runAgents()
	}

	desired := existingSpec(t, "a b c")
	n, _ := desired.Node("c")
	member := state.Member{Name: "c", Incarnation: "c", Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
	c.propose(state.Command{AddMember: &state.AddMember{Member: member, Format: state.RecordFormat}})
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Base: c.rec.Revision, Spec: desired, Trigger: state.TriggerApply}})
	c.obs.Raft = append(c.obs.Raft, state.RaftMember{Name: "c", Incarnation: "c", Voter: true})

	stopped := c.obs.Nodes["c"]
	stopped.Report.Server = pg.Server{State: pg.ServerStopped}
	running := c.obs.Nodes["c"]
	c.obs.Nodes["c"] = stopped
	if lines := strings.Join(sim.PlanLines(planner.Diff(desired, c.rec, c.obs)), "\n"); !strings.Contains(lines, "start it as before") || strings.Contains(lines, "clone") {
		t.Errorf("while the standby is stopped:\n%s", lines)
	}
	c.obs.Nodes["c"] = running
	var order []string
	for range 20 {
		order = append(order, c.runLeader()...)
		if slices.Contains(order, "adopt/c") && c.obs.Nodes["c"].Report.Data.Generation == 0 {
			if again := c.runLeader(); slices.Contains(again, "adopt/c") || slices.Contains(again, "clone/c") {
				t.Fatalf("the agent gets another assignment before it has acted: %q", again)
			}
		}
		c.runAgents()
	}
	if !slices.Contains(order, "adopt/c") || slices.Contains(order, "clone/c") {
		t.Errorf("steps: %q", order)
	}
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !plan.Empty() || len(plan.Blocked) > 0 {
		t.Errorf("remaining steps: %q", sim.PlanLines(plan))
	}
	if slots := c.obs.Nodes["a"].Report.Server.Slots; slices.ContainsFunc(slots, func(s pg.Slot) bool { return strings.HasPrefix(s.Name, "old_") }) {
		t.Errorf("previous slots remain: %+v", slots)
	}
}

// A copy from before the adoption has no generation, like the directory of a standby that awaits its adoption.
func TestCopiedDataOnAnAdoptedStandby(t *testing.T) {
	for name, test := range map[string]struct {
		server pg.Server
		want   string
	}{
		"an unusable copy is replaced":      {pg.Server{State: pg.ServerStopped}, "clone/b"},
		"a replicating server is restarted": {externalView("b").Report.Server, "adopt/b"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newAdoption(t)
			c.settle()
			b := c.obs.Nodes["b"]
			b.Report.Data.Generation, b.Report.Data.Copied = 0, true
			b.Report.Server = test.server
			c.obs.Nodes["b"] = b
			if began := c.runLeader(); !slices.Contains(began, test.want) {
				t.Fatalf("began %q, want %s", began, test.want)
			}
			a := c.rec.Assignments["b"]
			if (a.Adoption() != nil) != (test.want == "adopt/b") || a.Data.CatchingUp() != (test.want != "clone/b") {
				t.Errorf("assigned %+v", a.Data)
			}
			if _, continues := stepOf(planner.Diff(c.rec.Spec, c.rec, c.obs), test.want); !continues {
				t.Errorf("the next plan lacks %s", test.want)
			}
		})
	}
}

// An operator may remove a node from the spec because its server cannot be adopted. That destroys nothing.
func TestUnadoptedServerStaysWhenItsNodeIsRemoved(t *testing.T) {
	c := newAdoption(t)
	for c.rec.SystemID == 0 {
		c.runLeader()
		c.runAgents()
	}
	for _, assigned := range []bool{false, true} {
		rec, before := *c.rec, c.rec.Assignments["c"]
		rec.Assignments = maps.Clone(rec.Assignments)
		if delete(rec.Assignments, "c"); assigned {
			rec.Assignments["c"] = before
		}
		obs := c.obs
		obs.Nodes = maps.Clone(obs.Nodes)
		obs.Nodes["c"] = externalView("c")
		plan := planner.Diff(existingSpec(t, "a b"), &rec, obs)
		lines := strings.Join(sim.PlanLines(plan), "\n")
		for _, s := range plan.Steps {
			if s.Destroys != "" || s.Kind == state.StepRetire {
				t.Errorf("assigned before: %v: the plan stops the server:\n%s", assigned, lines)
			}
		}
		if !strings.Contains(lines, "leave/c") {
			t.Errorf("assigned before: %v: the node stays:\n%s", assigned, lines)
		}
	}
}

func TestAdoptionPlanShowsLongTransaction(t *testing.T) {
	for age, want := range map[time.Duration]bool{time.Second: false, time.Hour: true} {
		c := newAdoption(t)
		a := c.obs.Nodes["a"]
		a.Report.Server.Transactions = pg.Transactions{PID: 42, User: "app", Age: age}
		c.obs.Nodes["a"] = a
		var named []string
		for _, s := range planner.Diff(c.rec.Spec, c.rec, c.obs).Steps {
			if slices.ContainsFunc(s.Details, func(l string) bool { return strings.Contains(l, "user app (pid 42)") }) {
				named = append(named, s.ID)
			}
		}
		if got := slices.Equal(named, []string{"adopt/a"}); got != want || !want && len(named) > 0 {
			t.Errorf("after %s, the transaction is named in the steps %q", age, named)
		}
	}
}
