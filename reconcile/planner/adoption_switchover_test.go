package planner_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// newAdoptionSwitchover returns a cluster that is adopted by a switchover to b. Its primary, a, has stopped after a
// shutdown checkpoint at LSN 1000.
func newAdoptionSwitchover(t *testing.T) *adopted {
	t.Helper()
	c := newAdoption(t)
	c.rec.Spec.Bootstrap.Existing.SwitchoverTo = "b"
	for c.runLeader(); c.rec.Primary == ""; c.runLeader() {
		c.runAgents()
	}
	if now := c.rec.Assignments["a"]; !now.StepsDown() || c.rec.SystemID != 0 {
		t.Fatalf("the assignment of a is %+v", now)
	}
	c.change("a", func(v *state.NodeView) {
		r := &v.Report
		r.Data.Generation, r.Data.ControlState, r.Data.Checkpoint = c.rec.Assignments["a"].Data.Generation, "shut down", 1000
		r.Server = pg.Server{State: pg.ServerStopped}
	})
	return c
}

// promise reports that the agents have applied their assignments: the standbys have disconnected, and have WAL up to
// the given positions.
func (c *adopted) promise(upTo map[string]pg.LSN) {
	for name, a := range c.rec.Assignments {
		c.change(name, func(v *state.NodeView) {
			r := &v.Report
			r.Serial, r.AppliedSerial, r.LoadedSerial = a.Serial, a.Serial, a.Serial
			if name != "a" {
				r.Server.Receiver, r.Server.AllWALRead, r.Server.LSN = nil, true, upTo[name]
			}
		})
	}
	c.obs.Primary = state.PrimaryHealth{FailoverFor: time.Minute, PromisesRequestedFor: time.Minute}
}

// decide applies the next result of failover.Decide, and returns a short description of it.
func (c *adopted) decide() string {
	c.t.Helper()
	switch next := failover.Decide(c.rec, c.obs); {
	case next.Begin != nil:
		c.propose(state.Command{BeginFailover: next.Begin})
		return "begin"
	case next.Complete != nil:
		c.propose(state.Command{CompleteFailover: next.Complete})
		return "choose " + next.Complete.Node
	case next.Restart != nil:
		c.propose(state.Command{BeginStep: &state.BeginStep{Change: *next.Restart}})
		return "restart " + c.rec.Primary
	default:
		return next.WaitingFor
	}
}

func TestStandbyReplacesAPrimaryDuringItsAdoption(t *testing.T) {
	for _, rule := range []struct {
		name   string
		change func(*adopted)
		upTo   map[string]pg.LSN
		want   []string
	}{
		{"the standby named in the spec is promoted", nil, map[string]pg.LSN{"b": 1100, "c": 1100}, []string{"begin", "choose b"}},
		{"another standby is promoted if only it has the last WAL", nil, map[string]pg.LSN{"b": 900, "c": 1100}, []string{"begin", "choose c"}},
		{"no standby is promoted without the last WAL", nil, map[string]pg.LSN{"b": 900, "c": 900}, []string{"begin", "choose a"}},
		{"the primary restarts if the named standby is lost", func(c *adopted) { c.change("b", lost) }, nil, []string{"restart a"}},
		{"the primary restarts after a crash", func(c *adopted) {
			c.change("a", func(v *state.NodeView) { v.Report.Data.ControlState = "in production" })
		}, nil, []string{"restart a"}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoptionSwitchover(t)
			if got := c.decide(); got != "" || len(c.runLeader()) > 0 {
				t.Fatalf("before a has reported that its server stays down: %q, %+v", got, c.rec)
			}
			c.change("a", func(v *state.NodeView) {
				v.Report.Serial = c.rec.Assignments["a"].Serial
				v.Report.AppliedSerial = v.Report.Serial
			})
			c.runLeader()
			if c.rec.SystemID == 0 {
				t.Fatal("the cluster has no system identifier yet")
			}
			if rule.change != nil {
				rule.change(c)
			}
			got := []string{c.decide()}
			if c.rec.Failover != nil {
				if b := c.rec.Assignments["b"]; !b.Detached() || b.Duty.Replay.CatchUpTo != 1000 ||
					c.rec.Assignments["a"].Role() != state.RoleStandby {
					t.Errorf("assigned to b: %+v", b)
				}
				c.promise(rule.upTo)
				got = append(got, c.decide())
			}
			if diff := cmp.Diff(rule.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if now := c.rec.Assignments[c.rec.Primary]; now.StepsDown() || !now.MayStart(0) {
				t.Errorf("%s is not assigned to be the primary: %+v", c.rec.Primary, now)
			}
		})
	}
}

// The agent of a may be the first to confirm its assignment. Restarting a would then be safe, but the spec requires b.
func TestAdoptionSwitchoverWaitsForItsTarget(t *testing.T) {
	c := newAdoptionSwitchover(t)
	confirm := func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments[v.Report.Node].Serial
		v.Report.AppliedSerial, v.Report.LoadedSerial = v.Report.Serial, v.Report.Serial
	}
	c.change("a", confirm)
	c.runLeader()
	c.decide()
	c.change("a", confirm)
	const waits = "the reachable standbys must disconnect from node a first"
	if got := c.decide(); got != waits {
		t.Errorf("before any standby has disconnected: %q", got)
	}
	c.change("c", func(v *state.NodeView) {
		confirm(v)
		v.Report.Server.Receiver, v.Report.Server.AllWALRead, v.Report.Server.LSN = nil, true, 1100
	})
	if got := c.decide(); got != waits {
		t.Errorf("before b has disconnected: %q", got)
	}
	c.promise(map[string]pg.LSN{"b": 1100, "c": 1100})
	if got := c.decide(); got != "choose b" {
		t.Errorf("then: %q", got)
	}
}

// The leader is lost right after it has recorded the system identifier. The next leader receives the nodes' reports one
// at a time.
func TestAdoptionSwitchoverContinuesUnderTheNextLeader(t *testing.T) {
	c := newAdoptionSwitchover(t)
	c.change("a", func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments["a"].Serial
		v.Report.AppliedSerial = v.Report.Serial
	})
	c.runLeader()
	c.change("a", func(v *state.NodeView) { v.Report.Serial, v.Report.AppliedSerial = 0, 0 }) // its ramd was restarted, too
	if got := c.decide(); got != "ramd on node a has yet to report whether PostgreSQL has stopped" {
		t.Errorf("before a has its assignment again: %q", got)
	}
	if c.runLeader(); !c.rec.Assignments["a"].StepsDown() {
		t.Error("the plan restarts a in the meantime")
	}
	c.change("a", func(v *state.NodeView) { v.Report.Serial = c.rec.Assignments["a"].Serial })
	b := c.obs.Nodes["b"]
	c.obs.Nodes["b"] = state.NodeView{}
	if got := c.decide(); got != "ramd on node b has yet to report to this leader" {
		t.Errorf("before b has reported: %q", got)
	}
	c.obs.Nodes["b"] = b
	if got := c.decide(); got != "begin" {
		t.Errorf("then: %q", got)
	}
}

// The standby could not be promoted, and a is running again. A later apply must not stop it a second time.
func TestAFailedAdoptionSwitchoverIsNotRepeated(t *testing.T) {
	c := newAdoptionSwitchover(t)
	c.change("a", func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments["a"].Serial
		v.Report.AppliedSerial = v.Report.Serial
	})
	c.runLeader()
	c.change("a", func(v *state.NodeView) { v.Report.Server = pg.Server{State: pg.ServerRunning, Guarded: true} })
	c.runLeader()
	if now := c.rec.Assignments["a"]; now.StepsDown() {
		t.Errorf("the assignment of a is still %+v", now)
	}
}

func TestPlanShowsHowThePrimaryIsAdopted(t *testing.T) {
	for _, rule := range []struct{ name, switchoverTo, nodes, want string }{
		{"in place, with the alternative", "", "a b c", `switchover_to = "b"`},
		{"by a switchover", "b", "a b c", "make node b the primary"},
		{"in place if the standby is already the primary", "a", "a b c", "restart it in place"},
		{"not by a node without data", "d", "a b c d", "node d has no data of the existing cluster"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoptionWith(t, rule.nodes)
			if v, ok := c.obs.Nodes["d"]; ok {
				v.Report.Data, v.Report.Server = pg.DataDirectory{State: pg.DirAbsent}, pg.Server{State: pg.ServerStopped}
				c.obs.Nodes["d"] = v
			}
			c.rec.Spec.Bootstrap.Existing.SwitchoverTo = rule.switchoverTo
			plan := planner.Diff(c.rec.Spec, c.rec, c.obs)
			text := sim.PlanLines(plan)
			for _, s := range plan.Steps {
				text = append(append(text, s.Summary), s.Details...)
			}
			if !containsLine(text, rule.want) {
				t.Errorf("%q is not in the plan: %q", rule.want, text)
			}
		})
	}
}

func containsLine(lines []string, part string) bool {
	return slices.ContainsFunc(lines, func(l string) bool { return strings.Contains(l, part) })
}
