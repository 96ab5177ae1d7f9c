package planner_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// adopted is an externally created cluster of primary a and two standbys, during its adoption.
type adopted struct {
	t   *testing.T
	rec *state.Record
	obs state.Observed
}

func newAdoption(t *testing.T) *adopted {
	t.Helper()
	return newAdoptionWith(t, "a b c")
}

func existingSpec(t *testing.T, nodes string) *spec.Cluster {
	t.Helper()
	desired, err := sim.ParseSpec(nodes + "; existing=999; hba host all all samenet trust")
	if err != nil {
		t.Fatal(err)
	}
	return desired
}

func newAdoptionWith(t *testing.T, nodes string) *adopted {
	t.Helper()
	c := &adopted{t: t, rec: &state.Record{}, obs: state.Observed{Nodes: map[string]state.NodeView{}}}
	desired := existingSpec(t, nodes)
	formed := state.Bootstrap{Cluster: desired.Name, ClusterID: "x"}
	for _, n := range desired.Nodes {
		formed.Members = append(formed.Members, state.Member{Name: n.Name, Incarnation: n.Name, Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft})
		c.obs.Raft = append(c.obs.Raft, state.RaftMember{Name: n.Name, Incarnation: n.Name, Voter: true})
		c.obs.Nodes[n.Name] = externalView(n.Name)
	}
	c.propose(state.Command{Bootstrap: &formed})
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Spec: desired, Trigger: state.TriggerApply}})
	return c
}

// externalView returns ramd's report of a server before its adoption.
func externalView(name string) state.NodeView {
	r := state.Report{
		Node:        name,
		Incarnation: name,
		Data:        pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 999, Timeline: 1, ControlState: "in production"},
		Server:      pg.Server{State: pg.ServerRunning, PID: 1, Timeline: 1, LSN: 1000, Settings: map[string]string{"max_connections": "100", "port": "5432", "listen_addresses": "*"}},
		RamdFacts:   state.RamdFacts{RecordFormat: state.RecordFormat},
	}
	if name != "a" {
		r.Data.Standby, r.Data.ControlState = true, "in archive recovery"
		r.Server.Recovery, r.Server.Receiver = true, &pg.WALReceiver{Status: "streaming", Timeline: 1, Host: "10.0.1.1", Port: 5432, Slot: "old_" + name}
	} else {
		r.Server.Slots = []pg.Slot{{Name: "old_b", Active: true}, {Name: "old_c", Active: true}}
	}
	return state.NodeView{Report: r, Reported: true, Reachable: true}
}

func (c *adopted) propose(cmd state.Command) {
	c.t.Helper()
	cmd.At = time.Unix(1800000000, 0).UTC()
	next, err := state.Transition(c.rec, cmd)
	if err != nil {
		c.t.Fatal(err)
	}
	c.rec = next
}

// runLeader plans once, begins the ready steps, at most one for each node, and returns their IDs.
func (c *adopted) runLeader() (began []string) {
	c.t.Helper()
	changed := map[string]bool{}
	for _, s := range planner.ReadySteps(planner.Diff(c.rec.Spec, c.rec, c.obs)) {
		if !changed[s.Node] {
			c.propose(state.Command{BeginStep: &state.BeginStep{Step: s.ID, Change: *s.Change()}})
			changed[s.Node], began = true, append(began, s.ID)
		}
	}
	return began
}

// runAgents updates each node's report as if its agent had applied its assignment.
func (c *adopted) runAgents() {
	for name, a := range c.rec.Assignments {
		v := c.obs.Nodes[name]
		r := &v.Report
		r.Serial, r.AppliedSerial, r.WrittenSerial, r.LoadedSerial = a.Serial, a.Serial, a.Serial, a.Serial
		r.Data.Generation, r.Server.Guarded = a.Data.Generation, true
		r.Server.Settings = maps.Clone(a.Settings)
		if a.Release() != nil {
			r.ReleasedTo = "postgresql.service"
		}
		r.Server.Slots = slices.DeleteFunc(slices.Clone(r.Server.Slots), func(s pg.Slot) bool { return slices.Contains(a.DropSlots, s.Name) })
		for _, slot := range a.Slots {
			if !slices.ContainsFunc(r.Server.Slots, func(s pg.Slot) bool { return s.Name == slot }) {
				r.Server.Slots = append(r.Server.Slots, pg.Slot{Name: slot, WALStatus: "reserved"})
			}
		}
		slices.SortFunc(r.Server.Slots, func(a, b pg.Slot) int { return strings.Compare(a.Name, b.Name) })
		if a.Role() == state.RoleStandby && !a.KeepsOriginalUpstream() {
			r.Server.Receiver = &pg.WALReceiver{Status: "streaming", Timeline: 1, Host: a.Upstream().Host, Port: a.Upstream().Port, Slot: a.Upstream().Slot}
			if a.Release() != nil {
				r.Server.Receiver.Slot = pg.ReleasedName(name)
			}
		}
		c.obs.Nodes[name] = v
	}
	primary := c.obs.Nodes["a"]
	primary.Report.Server.Senders = nil
	for _, name := range []string{"b", "c"} {
		application := "walreceiver"
		if r := c.obs.Nodes[name].Report.Server.Receiver; r.Slot == pg.SlotName(name) {
			application = pg.ApplicationName(name)
		}
		primary.Report.Server.Senders = append(primary.Report.Server.Senders, pg.WALSender{Application: application, State: "streaming", FlushLSN: 1000})
	}
	primary.Report.SyncEffectiveLSN = 1000
	c.obs.Nodes["a"] = primary
}

func TestExistingClusterIsAdoptedStandbysFirst(t *testing.T) {
	c := newAdoption(t)
	var order []string
	for range 20 {
		order = append(order, strings.Join(c.runLeader(), " "))
		if c.rec.SystemID == 0 {
			// There is no failover while the primary has not been adopted.
			lost := state.Observed{Nodes: maps.Clone(c.obs.Nodes), Raft: c.obs.Raft, Primary: state.PrimaryHealth{SinceContact: time.Hour, ProbesFailed: true}}
			lost.Nodes["a"] = state.NodeView{Report: c.obs.Nodes["a"].Report, Reported: true, SinceReport: time.Hour}
			if next := failover.Decide(c.rec, lost); next.Begin != nil || next.Complete != nil {
				t.Fatalf("after %q a failover begins: %+v", order, next)
			}
		}
		c.runAgents()
	}
	order = slices.DeleteFunc(order, func(s string) bool { return s == "" })
	want := []string{
		"adopt/b", "adopt/c", "adopt/a", // one at a time
		"adopt/a",                             // records the system identifier
		"configure/b configure/c",             // switches to ram's replication role and slots
		"configure/a",                         // drops the previous slots
		"configure/b configure/c configure/a", // removes them from the assignments
		"sync/a",
		"sync/a", // records that commits wait for standbys
	}
	if diff := cmp.Diff(want, order); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !plan.Empty() || len(plan.Blocked) > 0 {
		t.Errorf("remaining steps: %q", sim.PlanLines(plan))
	}
	if slots := c.obs.Nodes["a"].Report.Server.Slots; slices.ContainsFunc(slots, func(s pg.Slot) bool { return strings.HasPrefix(s.Name, "old_") }) {
		t.Errorf("previous slots remain: %+v", slots)
	}
}

// An imported spec has PostgreSQL's default retry interval, with which commits would wait for 5 s after the primary's
// restart.
func TestStandbysReconnectQuicklyDuringAnAdoption(t *testing.T) {
	c := newAdoption(t)
	desired := existingSpec(t, "a b c")
	desired.Postgres.Parameters = map[string]string{"wal_retrieve_retry_interval": "5s"}
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Base: c.rec.Revision, Spec: desired, Trigger: state.TriggerApply}})
	for round := 0; c.rec.Assignments["a"].Role() == ""; round++ {
		if round == 10 {
			t.Fatal("the primary was not adopted")
		}
		c.runLeader()
		c.runAgents()
	}
	for _, name := range []string{"b", "c"} {
		if got := c.rec.Assignments[name].Settings["wal_retrieve_retry_interval"]; got != "100ms" {
			t.Errorf("when the primary restarts, node %s has wal_retrieve_retry_interval = %q", name, got)
		}
	}
}

// A new run number in the assignment triggers a retry. If the agent received that number before the corrected settings,
// it would retry with the old settings.
func TestRetryOfAnAdoptionUsesTheCorrectedSettings(t *testing.T) {
	c := newAdoption(t)
	c.runLeader()
	before := c.rec.Assignments["b"]
	corrected := *c.rec.Spec
	corrected.Postgres.Parameters = map[string]string{"work_mem": "8MB"}
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{
		Base: c.rec.Revision, Spec: &corrected, Trigger: state.TriggerApply, Steps: []state.RunStep{{ID: "adopt/b"}},
	}})
	if now := c.rec.Assignments["b"]; !now.Equal(before) {
		t.Fatalf("the agent received the run before the settings: %+v", now.Adoption())
	}
	c.runLeader()
	if now := c.rec.Assignments["b"]; now.Adoption().Run <= before.Adoption().Run || now.Settings["work_mem"] != "8MB" {
		t.Errorf("assigned in run %d after run %d, with work_mem %q", now.Adoption().Run, before.Adoption().Run, now.Settings["work_mem"])
	}
}

// A reload does not retry a failed adoption, because a second failure would disrupt clients again.
func TestOnlyAppliedSpecsRepeatAnAdoption(t *testing.T) {
	c := newAdoption(t)
	steps := []state.RunStep{{ID: "adopt/b"}}
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Base: c.rec.Revision, Spec: c.rec.Spec, Trigger: state.TriggerApply, Steps: steps}})
	c.runLeader()
	applied := c.rec.Assignments["b"].Adoption().Run
	for range 60 { // the cluster state drops the oldest runs
		c.propose(state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerReload, Nodes: []string{"b"}}})
		c.runLeader()
	}
	if now := c.rec.Assignments["b"].Adoption().Run; applied == 0 || now != applied {
		t.Errorf("a reload changed the assignment's run from %d to %d", applied, now)
	}
	c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Base: c.rec.Revision, Spec: c.rec.Spec, Trigger: state.TriggerApply, Steps: steps}})
	c.runLeader()
	if now := c.rec.Assignments["b"].Adoption().Run; now != c.rec.LastRun {
		t.Errorf("applied in run %d, but the assignment has run %d", c.rec.LastRun, now)
	}
}

// The original primary may return after a standby has been promoted.
func TestPrimaryStaysStoppedWhileAnotherNodeMayBeThePrimary(t *testing.T) {
	c := newAdoption(t)
	for c.rec.Primary == "" {
		c.runLeader()
		c.runAgents()
	}
	if other, _ := adopt.OtherPrimary(c.rec, c.obs, "a"); other != "" {
		t.Fatalf("standby %s prevents a from starting", other)
	}
	running, standby := c.obs.Nodes["a"], c.obs.Nodes["b"]
	lost, stopped := standby, running
	lost.Reachable, stopped.Report.Server = false, pg.Server{State: pg.ServerStopped}
	c.obs.Nodes["b"] = lost
	if other, _ := adopt.OtherPrimary(c.rec, c.obs, "a"); other != "" {
		t.Errorf("%s would stop a, which is running", other)
	}
	c.obs.Nodes["a"] = stopped // b may have been promoted since
	if other, certain := adopt.OtherPrimary(c.rec, c.obs, "a"); other != "b" || certain {
		t.Errorf("a may start although b is unreachable")
	}
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !slices.ContainsFunc(plan.Blocked, func(o planner.Blocker) bool { return strings.Contains(o.Reason, "remove node b from the spec") }) {
		t.Errorf("no blocker explains why a does not start: %+v", plan.Blocked)
	}
	without := *c.rec
	without.Spec = existingSpec(t, "a c")
	if other, _ := adopt.OtherPrimary(&without, c.obs, "a"); other != "" {
		t.Errorf("a does not start although %s is removed", other)
	}
	c.obs.Nodes["a"], c.obs.Nodes["b"] = running, standby
	b := c.obs.Nodes["b"]
	b.Report.Data.Standby, b.Reachable = false, false
	c.obs.Nodes["b"] = b
	for node, want := range map[string]string{"a": "b", "c": ""} {
		if got, certain := adopt.OtherPrimary(c.rec, c.obs, node); got != want || certain != (want != "") {
			t.Errorf("%s must not start because of %q, want %q", node, got, want)
		}
	}
	c.propose(state.Command{BeginStep: &state.BeginStep{Change: state.StateChange{
		Revision: c.rec.Revision, GrantPrimary: &state.GrantPrimary{
			Node: "b", Term: c.rec.Term + 1,
			Grounds: state.ExistingPrimary, Evidence: state.DataEvidenceOf(c.rec, c.obs, "b"),
		},
	}}})
	if other, _ := adopt.OtherPrimary(c.rec, c.obs, "a"); other != "b" {
		t.Errorf("a may start as soon as b is adopted as the primary")
	}
	c.propose(state.Command{BeginStep: &state.BeginStep{Change: state.StateChange{Revision: c.rec.Revision, SystemID: 999}}})
	if other, _ := adopt.OtherPrimary(c.rec, c.obs, "a"); other != "" {
		t.Errorf("%s prevents a from starting, although leases are active", other)
	}
}

// A restarted ramd reports the state that it finds, and may have crashed before it recorded the adoption as final.
func TestFailoverIsEnabledOnlyAfterTheAgentConfirmsTheAdoption(t *testing.T) {
	c := newAdoption(t)
	for c.rec.Primary == "" {
		c.runLeader()
		c.runAgents()
	}
	found := c.obs.Nodes["a"]
	found.Report.Serial, found.Report.AppliedSerial = 0, 0
	c.obs.Nodes["a"] = found
	c.runLeader()
	if c.rec.SystemID != 0 {
		t.Error("failovers are already enabled")
	}
}

// Failover is disabled until the primary is adopted. If the primary is lost before that, an operator promotes a
// standby, which may already have been adopted.
func TestPromotedStandbyIsAdoptedAsThePrimary(t *testing.T) {
	for _, granted := range []bool{false, true} {
		c := newAdoption(t)
		for len(c.rec.Assignments) < 2 || granted && c.rec.Primary == "" {
			c.runLeader()
			if c.rec.Primary == "" {
				c.runAgents()
			}
		}
		delete(c.obs.Nodes, "a")
		b := c.obs.Nodes["b"]
		b.Report.Server.Recovery, b.Report.Server.Receiver, b.Report.Data.Standby = false, nil, false
		c.obs.Nodes["b"] = b
		standby := c.obs.Nodes["c"]
		standby.Report.Server.Receiver = nil
		c.obs.Nodes["c"] = standby

		desired := *c.rec.Spec
		desired.Nodes = slices.DeleteFunc(slices.Clone(desired.Nodes), func(n spec.Node) bool { return n.Name == "a" })
		if plan := planner.Diff(&desired, c.rec, c.obs); len(plan.Blocked) > 0 {
			t.Fatalf("granted before: %v: %+v", granted, plan.Blocked)
		}
		generation := c.rec.Assignments["b"].Data.Generation
		c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Base: c.rec.Revision, Spec: &desired, Trigger: state.TriggerApply}})
		for range 3 {
			c.runLeader()
		}
		if now := c.rec.Assignments["b"]; c.rec.Primary != "b" || now.Role() != state.RolePrimary ||
			now.Data.Generation != generation {
			t.Errorf("granted before: %v: the primary is %q, and b is a %s with generation %d after %d", granted, c.rec.Primary, now.Role(), now.Data.Generation, generation)
		}
	}
}

func TestSynchronousPrimaryStaysSynchronousDuringAdoption(t *testing.T) {
	c := newAdoption(t)
	a := c.obs.Nodes["a"]
	a.Report.Server.Settings["synchronous_standby_names"] = "b"
	c.obs.Nodes["a"] = a
	var waits []string
	for range 20 {
		if a := c.obs.Nodes["a"]; c.rec.Primary == "" {
			a.Report.Server.Senders = nil // its last report was sent while a standby was restarting
			c.obs.Nodes["a"] = a
		}
		c.runLeader()
		if now := c.rec.Assignments["a"]; now.Role() == state.RolePrimary {
			waits = append(waits, now.Settings["synchronous_standby_names"])
		}
		c.runAgents()
	}
	if diff := cmp.Diff([]string{`ANY 1 ("*")`, `ANY 1 ("ram_b","ram_c")`}, slices.Compact(waits)); diff != "" {
		t.Errorf("commits wait for (-want +got):\n%s", diff)
	}
	if plan := planner.Diff(c.rec.Spec, c.rec, c.obs); !plan.Empty() || len(plan.Blocked) > 0 {
		t.Errorf("remaining steps: %q", sim.PlanLines(plan))
	}
}

func TestArchiveOfAnAdoptedServerGetsNoGap(t *testing.T) {
	const rejection = "leave a gap in the archive"
	for _, rule := range []struct {
		name       string
		parameters map[string]string
		want       bool
	}{
		{"a spec without archiving is rejected", nil, true},
		{"a spec without the command is rejected", map[string]string{"archive_mode": "on"}, true},
		{"the previous command is kept", map[string]string{"archive_mode": "on", "archive_command": "true"}, false},
		{"an operator may disable archiving", map[string]string{"archive_mode": "off"}, false},
		{"any spelling of off is accepted", map[string]string{"archive_mode": "no"}, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoption(t)
			desired := *c.rec.Spec
			desired.Postgres.Parameters = rule.parameters
			c.obs.HostChecks = map[string]state.HostCheck{"a": {Existing: &pg.ExistingServer{
				Settings: []pg.RunningSetting{{Name: "archive_command", Value: "true"}, {Name: "archive_mode", Value: "on"}},
				HBA:      []string{"host all all 10.0.0.0/8 md5"},
			}}}
			plan := planner.Diff(&desired, c.rec, c.obs)
			if got := slices.ContainsFunc(plan.Blocked, func(o planner.Blocker) bool { return o.Rejected && strings.Contains(o.Reason, rejection) }); got != rule.want {
				t.Errorf("rejected: %v, %+v", got, plan.Blocked)
			}
			losesRule := func(s planner.Step) bool {
				return slices.ContainsFunc(s.Details, func(l string) bool { return strings.Contains(l, "10.0.0.0/8 md5") })
			}
			if !rule.want && !slices.ContainsFunc(plan.Steps, losesRule) {
				t.Errorf("the plan does not list the clients that lose access: %+v", plan.Steps)
			}
		})
	}
}

func TestOnlyOnePrimaryIsAdopted(t *testing.T) {
	for _, rule := range []struct {
		name   string
		change func(*adopted)
		want   string
	}{
		{"two primaries are not adopted", func(c *adopted) { c.obs.Nodes["b"] = externalView("a") }, "both belong to a primary"},
		{"standbys are not adopted while the primary is unknown", func(c *adopted) { c.obs.Nodes["a"] = state.NodeView{} }, "ramd on node a has not yet reported"},
		{"standbys are not adopted without their primary", func(c *adopted) { c.obs.Nodes["a"] = externalView("b") }, "add its node to the spec"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoption(t)
			rule.change(c)
			plan := planner.Diff(c.rec.Spec, c.rec, c.obs)
			if lines := strings.Join(sim.PlanLines(plan), "\n"); !strings.Contains(lines, rule.want) || len(c.runLeader()) > 0 {
				t.Errorf("planned:\n%s", lines)
			}
		})
	}
}
