package planner_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// releaseUntil runs until a step has begun and its node has completed it.
func (c *adopted) releaseUntil(step string) {
	c.t.Helper()
	for range 10 {
		began := c.runLeader()
		c.runAgents()
		if slices.Contains(began, step) {
			return
		}
	}
	c.t.Fatalf("%s does not begin: %q", step, sim.PlanLines(planner.Diff(c.rec.Spec, c.rec, c.obs)))
}

func (c *adopted) change(node string, change func(*state.NodeView)) {
	v := c.obs.Nodes[node]
	change(&v)
	c.obs.Nodes[node] = v
}

func lost(v *state.NodeView) { v.Reachable, v.SinceReport = false, time.Minute }

// exited reports that a server which should be running has exited.
func exited(v *state.NodeView) {
	v.Report.Server, v.Report.UsedStartPermit, v.Report.ReleasedTo = pg.Server{State: pg.ServerStopped}, v.Report.Serial, ""
}

func TestPrimaryRestartsDuringReleaseOnlyIfNoStandbyWasPromoted(t *testing.T) {
	promoted := func(v *state.NodeView) { v.Report.Server.Recovery, v.Report.Data.Standby = false, false }
	for name, test := range map[string]struct {
		until  string
		b      func(*state.NodeView)
		starts bool
	}{
		"no standby was promoted":                                                {"release/b", func(*state.NodeView) {}, true},
		"a standby was promoted":                                                 {"release/b", promoted, false},
		"a standby may have been promoted":                                       {"release/b", lost, false},
		"a lost standby that was not released cannot have been promoted":         {"configure/a", lost, true},
		"the release of the primary was interrupted":                             {"release/a", func(*state.NodeView) {}, true},
		"the release of the primary was interrupted, and a standby was promoted": {"release/a", promoted, false},
	} {
		t.Run(name, func(t *testing.T) {
			c, _ := newReleased(t)
			c.releaseUntil(test.until)
			c.change("a", exited)
			c.change("b", test.b)
			next := failover.Decide(c.rec, c.obs)
			if starts := next.Restart != nil; starts != test.starts || starts == (next.WaitingFor != "") || next.Begin != nil {
				t.Errorf("the primary starts: %t, %q", starts, next.WaitingFor)
			}
			if test.starts {
				return
			}
			change, reason := failover.RestartDuringRelease(c.rec, c.obs, []string{"a"})
			if change == nil {
				t.Fatalf("an operator cannot start the primary: %q", reason)
			}
			c.propose(state.Command{BeginStep: &state.BeginStep{Change: *change}})
			if again, _ := failover.RestartDuringRelease(c.rec, c.obs, []string{"a"}); again != nil {
				t.Error("the primary would be restarted before it has started")
			}
		})
	}
}

// An operator requested a restart while a was healthy, and promoted b after a's host was lost. Then a returns.
func TestOldRequestStartsNoSecondPrimaryDuringRelease(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/b")
	for _, node := range []string{"a", "b"} {
		if change, reason := failover.RestartDuringRelease(c.rec, c.obs, []string{node}); change != nil || !strings.Contains(reason, "ramctrl nodes restart a") {
			t.Errorf("%s runs, and is restarted: %q", node, reason)
		}
	}
	c.propose(state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"a"}}}) // as an earlier version of ramd would
	c.change("a", exited)
	c.change("b", func(v *state.NodeView) { v.Report.Server.Recovery, v.Report.Data.Standby = false, false })
	if next := failover.Decide(c.rec, c.obs); next.Restart != nil || !strings.Contains(next.WaitingFor, "PostgreSQL on node b is a primary now") {
		t.Errorf("a starts although b is a primary: %+v", next)
	}
}

func TestStatusNamesTheStandbyToPromoteDuringRelease(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/b")
	c.change("a", lost)
	c.obs.Primary = state.PrimaryHealth{SinceContact: time.Hour, ProbesFailed: true}
	for _, test := range []struct {
		moreOnC     pg.LSN
		promote     string
		staysPaused bool
	}{{0, "b", false}, {100, "c", true}} {
		c.change("c", func(v *state.NodeView) { v.Report.Server.LSN += test.moreOnC })
		preview := dryrun.PreviewOf(c.rec, c.obs, state.KindFailover, "", failover.Consent{})
		for _, text := range []string{failover.Decide(c.rec, c.obs).WaitingFor, strings.Join(preview.Rejections.Messages(), " ")} {
			pause, promote := strings.Index(text, "ramctrl pause"), strings.Index(text, "pg_ctl promote on node "+test.promote)
			if pause < 0 || promote < pause || strings.Contains(text, "ramctrl failover") || strings.Contains(text, "leave the cluster paused") != test.staysPaused {
				t.Errorf("got advice %q, want a pause and then pg_ctl promote on the standby with the most WAL", text)
			}
		}
	}
}

// The host of a is lost after b was released. An operator promotes b as instructed, and resumes the cluster.
func TestReleaseContinuesAfterAManualPromotion(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/b")
	c.change("a", lost)
	c.obs.Primary = state.PrimaryHealth{SinceContact: time.Hour, ProbesFailed: true}
	c.change("b", func(v *state.NodeView) {
		v.Report.Server.Recovery, v.Report.Server.Receiver, v.Report.Data.Standby = false, nil, false
	})
	disconnected := func(v *state.NodeView) { v.Report.Server.Receiver = nil }
	c.change("c", disconnected)
	if began := c.runLeader(); !slices.Equal(began, []string{"release/c"}) {
		t.Fatalf("%q begin: %q", began, sim.PlanLines(planner.Diff(c.rec.Spec, c.rec, c.obs)))
	}
	if text := failover.Decide(c.rec, c.obs).WaitingFor; !strings.Contains(text, "PostgreSQL on node b is a primary now") || strings.Contains(text, "pg_ctl promote") {
		t.Errorf("the output advises promoting another standby: %q", text)
	}
	c.runAgents()
	replicating := c.obs.Nodes["c"]
	c.change("c", disconnected)
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); len(plan.Steps) != 1 || plan.Steps[0].WaitingFor != "PostgreSQL on node c to replicate from node b" {
		t.Errorf("got plan %q, want one step that waits for c to replicate from b", sim.PlanLines(plan))
	}
	c.obs.Nodes["c"] = replicating
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !plan.Empty() || len(plan.Blocked) != 1 || plan.Blocked[0].Node != "a" {
		t.Errorf("got plan %q, want only a blocker for node a", sim.PlanLines(plan))
	}
}

// PostgreSQL on b is not started after a reboot, for example because Patroni was expected to start it.
func TestReleaseReportsAStoppedReleasedStandby(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/b")
	c.change("b", func(v *state.NodeView) { v.Report.Server = pg.Server{State: pg.ServerStopped} })
	plan := planner.Diff(c.rec.Spec, c.rec, c.obs)
	if len(plan.Blocked) != 1 || !strings.Contains(plan.Blocked[0].Reason, "start it on its host") {
		t.Errorf("blocked %+v: %q", plan.Blocked, sim.PlanLines(plan))
	}
}

func TestReleaseContinuesWithoutALostStandby(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/b")
	c.change("c", lost)
	if began := c.runLeader(); !slices.Equal(began, []string{"configure/a"}) {
		t.Errorf("steps %q began, want configure/a", began)
	}
	if slices.Contains(c.rec.Assignments["a"].Slots, pg.SlotName("b")) {
		t.Error("the unused slot of b still retains WAL while the release waits for c")
	}
	c.runAgents()
	c.change("c", lost)
	if began := c.runLeader(); len(began) > 0 {
		t.Errorf("%q begin while c may return", began)
	}
	c.change("c", func(v *state.NodeView) { v.SinceReport = time.Hour })
	if began := c.runLeader(); !slices.Equal(began, []string{"release/c", "release/a"}) {
		t.Errorf("steps %q began, want release/c and release/a", began)
	}
}

func TestReleaseHonorsOnStandbyLoss(t *testing.T) {
	both := `ANY 1 ("standby_b","standby_c")`
	for _, rule := range []struct {
		onLoss           spec.OnStandbyLoss
		lost             []string
		during, released string
	}{
		{spec.OnStandbyLossDegrade, []string{"b"}, `ANY 1 ("ram_b","ram_c","standby_b","standby_c")`, both},
		{spec.OnStandbyLossDegrade, []string{"b", "c"}, "", ""},
		{spec.OnStandbyLossWait, []string{"b", "c"}, `ANY 1 ("ram_b","ram_c","standby_b","standby_c")`, both},
	} {
		c, before := newReleased(t)
		before.Replication.OnStandbyLoss, c.rec.Spec.Replication.OnStandbyLoss = rule.onLoss, rule.onLoss
		c.releaseUntil("release/b")
		waits := func() string { return c.rec.Assignments["a"].Settings[pgconf.SyncNamesSetting] }
		for _, name := range rule.lost {
			c.change(name, lost)
		}
		c.runLeader()
		if got := waits(); got != rule.during {
			t.Errorf("%s: while %q are lost, commits wait for %s", rule.onLoss, rule.lost, got)
		}
		c.runAgents()
		for _, name := range rule.lost {
			c.change(name, func(v *state.NodeView) { v.SinceReport = time.Hour })
		}
		c.releaseUntil("release/a")
		if got := waits(); got != rule.released {
			t.Errorf("%s: after the release without %q, commits wait for %s", rule.onLoss, rule.lost, got)
		}
	}
}

func TestReleasePlanWarnsThatDegradeEnds(t *testing.T) {
	for _, onLoss := range []spec.OnStandbyLoss{spec.OnStandbyLossWait, spec.OnStandbyLossDegrade} {
		c, before := newReleased(t)
		before.Replication.OnStandbyLoss = onLoss
		next, rec := *before, *c.rec
		next.ReleaseTo, rec.Spec = spec.ReleaseToService, before
		plan := planner.Diff(&next, &rec, c.obs)
		warned := slices.ContainsFunc(plan.Warnings, func(text string) bool { return strings.Contains(text, "synchronous_standby_names") })
		if plan.Rejected() || warned != (onLoss == spec.OnStandbyLossDegrade) {
			t.Errorf("%s: got warnings %q and plan %q; want a warning only for degrade", onLoss, plan.Warnings, sim.PlanLines(plan))
		}
	}
}

func TestPrimaryIsNotReleasedWhileAStandbyIsUnreachable(t *testing.T) {
	c, _ := newReleased(t)
	c.releaseUntil("release/c")
	c.runLeader()
	c.runAgents()
	c.change("b", lost)
	if began := c.runLeader(); len(began) > 0 {
		t.Errorf("steps %q began, want none", began)
	}
}

func TestReleaseAndFailoverExcludeEachOther(t *testing.T) {
	c, before := newReleased(t)
	release := c.rec.Spec
	accept := func(rec *state.Record, s *spec.Cluster) error {
		_, err := state.Transition(rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: s, Base: rec.Revision, Trigger: state.TriggerApply}})
		return err
	}
	if err := accept(c.rec, before); err != nil {
		t.Errorf("the release cannot be reverted before its first step: %v", err)
	}
	during := *c.rec
	during.Spec, during.Primary, during.Failover = before, "", &state.Failover{Kind: state.KindSwitchover, OldPrimary: "a"}
	if err := accept(&during, release); !errors.Is(err, state.ErrStale) {
		t.Errorf("a release begins during a switchover: %v", err)
	}
	during.Spec = release
	planner.Diff(release, &during, c.obs) // a leader of an earlier version may have accepted it
	c.releaseUntil("release/b")
	if err := accept(c.rec, before); !errors.Is(err, state.ErrStale) {
		t.Errorf("the previous spec is accepted although servers were released: %v", err)
	}
}

func TestFailedReleaseIsRepeatedOnlyByAnOperator(t *testing.T) {
	c, before := newReleased(t)
	c.releaseUntil("release/b")
	c.change("b", func(v *state.NodeView) { v.Report.ReleasedTo = "" })
	if plan := planner.Diff(before, c.rec, c.obs); !plan.Rejected() || !strings.Contains(plan.Blocked[0].Reason, "run ramctrl spec release again") || strings.Contains(plan.Blocked[0].Reason, "ramctrl spec import") {
		t.Errorf("wrong advice while ram still manages every server: %+v", plan.Blocked)
	}
	serial := c.rec.Assignments["b"].Serial
	for _, test := range []struct {
		trigger state.Trigger
		again   bool
	}{{state.TriggerReload, false}, {state.TriggerRelease, true}} {
		rec := *c.rec
		rec.LastRun += 5
		rec.Run = &state.Run{ID: rec.LastRun, Trigger: test.trigger}
		c.rec = &rec
		c.runLeader()
		if again := c.rec.Assignments["b"].Serial > serial; again != test.again {
			t.Errorf("after %s the release begins again: %t", test.trigger, again)
		}
	}
}
