package reconcile_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// newSuccession is a cluster whose primary, a, has stopped after a shutdown checkpoint at 1000, because the spec
// requires a switchover to b.
func newSuccession(t *testing.T) *adopted {
	t.Helper()
	c := newAdoption(t)
	c.rec.Spec.Bootstrap.Existing.SwitchoverTo = "b"
	for c.lead(); c.rec.Primary == ""; c.lead() {
		c.act()
	}
	if now := c.rec.Assignments["a"]; !now.StepsDown() || c.rec.SystemID != 0 {
		t.Fatalf("the assignment of a is %+v", now)
	}
	c.change("a", func(v *state.NodeView) {
		r := &v.Report
		r.Data.Generation, r.Data.ControlState, r.Data.Checkpoint = c.rec.Assignments["a"].Generation, "shut down", 1000
		r.Server = pg.Server{State: pg.ServerStopped}
	})
	return c
}

// promise lets the agents confirm their assignments: the standbys have disconnected, and have WAL up to some position.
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

// decide carries out the next decision about the primary, and returns it in a word.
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
		{"the one that the spec names", nil, map[string]pg.LSN{"b": 1100, "c": 1100}, []string{"begin", "choose b"}},
		{"another one if only that has the last WAL", nil, map[string]pg.LSN{"b": 900, "c": 1100}, []string{"begin", "choose c"}},
		{"none without the last WAL", nil, map[string]pg.LSN{"b": 900, "c": 900}, []string{"begin", "choose a"}},
		{"none if the standby is lost", func(c *adopted) { c.change("b", lost) }, nil, []string{"restart a"}},
		{"none after a crash", func(c *adopted) {
			c.change("a", func(v *state.NodeView) { v.Report.Data.ControlState = "in production" })
		}, nil, []string{"restart a"}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newSuccession(t)
			if got := c.decide(); got != "" || len(c.lead()) > 0 {
				t.Fatalf("before a has reported that its server stays down: %q, %+v", got, c.rec)
			}
			c.change("a", func(v *state.NodeView) {
				v.Report.Serial = c.rec.Assignments["a"].Serial
				v.Report.AppliedSerial = v.Report.Serial
			})
			c.lead()
			if c.rec.SystemID == 0 {
				t.Fatal("the cluster is not ram's yet")
			}
			if rule.change != nil {
				rule.change(c)
			}
			got := []string{c.decide()}
			if c.rec.Failover != nil {
				if b := c.rec.Assignments["b"]; !b.Detached() || b.CatchUpTo != 1000 || c.rec.Assignments["a"].Role != state.RoleStandby {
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

// The agent of a may be the first to confirm its assignment. Restarting a would then be safe, but is not wanted.
func TestASuccessionWaitsForTheStandbyThatTheSpecNames(t *testing.T) {
	c := newSuccession(t)
	confirm := func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments[v.Report.Node].Serial
		v.Report.AppliedSerial, v.Report.LoadedSerial = v.Report.Serial, v.Report.Serial
	}
	c.change("a", confirm)
	c.lead()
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

// The leader is lost right after it has recorded the system identifier. The next one receives the nodes' reports one at
// a time.
func TestASuccessionContinuesUnderTheNextLeader(t *testing.T) {
	c := newSuccession(t)
	c.change("a", func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments["a"].Serial
		v.Report.AppliedSerial = v.Report.Serial
	})
	c.lead()
	c.change("a", func(v *state.NodeView) { v.Report.Serial, v.Report.AppliedSerial = 0, 0 }) // its ramd was restarted, too
	if got := c.decide(); got != "ramd on node a has yet to report whether PostgreSQL has stopped" {
		t.Errorf("before a has its assignment again: %q", got)
	}
	if c.lead(); !c.rec.Assignments["a"].StepsDown() {
		t.Error("the plan has a started again meanwhile")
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

// The standby could not take its place, and a runs again: an apply must not stop it once more.
func TestASuccessionThatHasEndedIsNotRepeated(t *testing.T) {
	c := newSuccession(t)
	c.change("a", func(v *state.NodeView) {
		v.Report.Serial = c.rec.Assignments["a"].Serial
		v.Report.AppliedSerial = v.Report.Serial
	})
	c.lead()
	c.change("a", func(v *state.NodeView) { v.Report.Server = pg.Server{State: pg.ServerRunning, Guarded: true} })
	c.lead()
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
			if v, there := c.obs.Nodes["d"]; there {
				v.Report.Data, v.Report.Server = pg.DataDirectory{State: pg.DirAbsent}, pg.Server{State: pg.ServerStopped}
				c.obs.Nodes["d"] = v
			}
			c.rec.Spec.Bootstrap.Existing.SwitchoverTo = rule.switchoverTo
			plan := reconcile.Diff(c.rec.Spec, c.rec, c.obs)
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
