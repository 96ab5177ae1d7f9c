package planner_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestPlanWarnsOfReceiversWithoutANode(t *testing.T) {
	for _, rule := range []struct {
		name string
		// ofA and ofB are the receivers of the two servers, as NAME or NAME:SYNC_STATE.
		ofA, ofB string
		want     []string
	}{
		{"standbys with nodes are not named", "b:sync c", "", nil},
		{"a cascaded standby is not affected", "b", "c", nil},
		{"a cascade does not hide another standby", "b x", "c", []string{"1 WAL receiver among x (from a)"}},
		{"a cascaded standby without a node is named", "b c", "x", []string{"among x (from b)"}},
		{"two standbys may have the same name", "b b c", "", []string{"1 WAL receiver among b (from a)"}},
		{"commits no longer wait for the receiver", "b:quorum c x:quorum y:potential", "", []string{"2 WAL receivers", "commits wait for x now"}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			c := newAdoption(t)
			c.obs.HostChecks = map[string]state.HostCheck{"b": {Existing: &pg.ExistingServer{Application: "b"}}, "c": {Existing: &pg.ExistingServer{Application: "c"}}}
			for node, receivers := range map[string]string{"a": rule.ofA, "b": rule.ofB} {
				view := c.obs.Nodes[node]
				for _, r := range strings.Fields(receivers) {
					name, sync, _ := strings.Cut(r, ":")
					view.Report.Server.Senders = append(view.Report.Server.Senders, pg.WALSender{Application: name, State: "streaming", SyncState: sync})
				}
				c.obs.Nodes[node] = view
			}
			if got := planner.Diff(c.rec.Spec, c.rec, c.obs).Warnings; !slices.EqualFunc(got, rule.want, strings.Contains) {
				t.Errorf("the warnings are %q", got)
			}
		})
	}
}

func TestPlanWarnsOfStandbysThatWouldNotArchive(t *testing.T) {
	c := newAdoption(t)
	desired := *c.rec.Spec
	desired.Postgres.Parameters = map[string]string{"archive_mode": "on", "archive_command": "true"}
	desired.Nodes = slices.Clone(desired.Nodes)
	desired.Nodes[2].Parameters = map[string]string{"archive_mode": "false"}
	if got := planner.Diff(&desired, c.rec, c.obs).Warnings; !slices.EqualFunc(got, []string{"c would not after a failover"}, strings.Contains) {
		t.Errorf("the warnings are %q", got)
	}
}

// The primary has retained no WAL for a cascaded standby, so the standby must catch up before it switches upstream.
func TestStandbyInACascadeCatchesUpBeforeItFollowsThePrimary(t *testing.T) {
	c := newAdoption(t)
	view := c.obs.Nodes["c"]
	view.Report.Server.Receiver.Host = "10.0.1.2"
	run := func() {
		for range 20 {
			c.runLeader()
			c.runAgents()
			for i := range c.obs.Nodes["a"].Report.Server.Slots {
				c.obs.Nodes["a"].Report.Server.Slots[i].RestartLSN = 2000
			}
		}
	}
	run()
	if ofB, ofC := c.rec.Assignments["b"], c.rec.Assignments["c"]; ofB.KeepsOriginalUpstream() || !ofC.KeepsOriginalUpstream() {
		t.Fatalf("keeps its original upstream: b %v, c %v", ofB.KeepsOriginalUpstream(), ofC.KeepsOriginalUpstream())
	}
	view = c.obs.Nodes["c"]
	view.Report.Server.LSN = 2000
	c.obs.Nodes["c"] = view
	run()
	if c.rec.Assignments["c"].KeepsOriginalUpstream() {
		t.Error("c has caught up, and does not follow the primary")
	}
}

func TestPreviousSlotOfAReconnectingStandbyIsRecorded(t *testing.T) {
	c := newAdoption(t)
	view := c.obs.Nodes["b"]
	view.Report.Server.Receiver, view.Report.Server.Settings["primary_slot_name"] = nil, "old_b"
	c.obs.Nodes["b"] = view
	c.runLeader()
	if got := c.rec.Assignments["b"].Adoption().PreviousSlot; got != "old_b" {
		t.Errorf("the previous slot is %q", got)
	}
}

// settle runs the leader and the agents for more rounds than an adoption takes.
func (c *adopted) settle() {
	for range 20 {
		c.runLeader()
		c.runAgents()
	}
}

func (c *adopted) addSlot(node string, slot pg.Slot) {
	view := c.obs.Nodes[node]
	view.Report.Server.Slots = append([]pg.Slot{slot}, view.Report.Server.Slots...)
	c.obs.Nodes[node] = view
}

func (c *adopted) hasSlot(node, name string) bool {
	return slices.ContainsFunc(c.obs.Nodes[node].Report.Server.Slots, func(s pg.Slot) bool { return s.Name == name })
}

func TestNewSlotWithTheNameOfAPreviousSlotIsKept(t *testing.T) {
	c := newAdoption(t)
	c.settle()
	c.addSlot("a", pg.Slot{Name: "old_b"})
	c.settle()
	if !c.hasSlot("a", "old_b") {
		t.Error("a slot that was created after the adoption is dropped")
	}
}

// Patroni keeps the slots of its members on the standbys too.
func TestPreviousSlotIsDroppedOnANodeThatReturnsLater(t *testing.T) {
	c := newAdoption(t)
	for round := 0; !slices.Contains(c.rec.Assignments["a"].DropSlots, "old_b"); round++ {
		if round == 20 {
			t.Fatal("the primary does not drop the previous slot")
		}
		c.runLeader()
		c.runAgents()
	}
	setState := func(s pg.ServerState) {
		view := c.obs.Nodes["c"]
		view.Report.Server.State = s
		c.obs.Nodes["c"] = view
	}
	setState(pg.ServerStopped) // its slots are unknown
	c.settle()
	setState(pg.ServerRunning)
	c.addSlot("c", pg.Slot{Name: "old_b"})
	c.settle()
	if c.hasSlot("c", "old_b") {
		t.Error("the previous slot remains on node c")
	}
}

func TestAdoptionNeedsASpareSlotPerStandby(t *testing.T) {
	rejected := func(plan planner.Plan) bool {
		return slices.ContainsFunc(plan.Blocked, func(o planner.Blocker) bool { return o.Rejected && strings.Contains(o.Reason, "raise it to 4") })
	}
	for limit, want := range map[string]bool{"3": true, "4": false} {
		c := newAdoption(t)
		desired := *c.rec.Spec
		desired.Postgres.Parameters = map[string]string{"max_replication_slots": limit}
		requested := c.obs
		requested.HostChecks = map[string]state.HostCheck{}
		if plan := planner.Diff(&desired, c.rec, requested); rejected(plan) != want {
			t.Errorf("the adoption with %s slots: %+v", limit, plan.Blocked)
		}
		w := reconciletest.ConvergedWorld(t, "a b c; max_replication_slots="+limit)
		desired = *w.Record.Spec
		desired.ReleaseTo = spec.ReleaseToService
		if plan := planner.Diff(&desired, w.Record, w.Observed()); rejected(plan) != want {
			t.Errorf("the release with %s slots: %+v", limit, plan.Blocked)
		}
	}
}

func TestAdoptionRejectsDelayedStandby(t *testing.T) {
	for delay, want := range map[string]bool{"1h": true, "0s": false} {
		c := newAdoption(t)
		desired := *c.rec.Spec
		desired.Nodes = slices.Clone(desired.Nodes)
		desired.Nodes[2].Parameters = map[string]string{"recovery_min_apply_delay": delay}
		c.obs.HostChecks = map[string]state.HostCheck{}
		plan := planner.Diff(&desired, c.rec, c.obs)
		if got := slices.ContainsFunc(plan.Blocked, func(o planner.Blocker) bool { return o.Rejected && strings.Contains(o.Reason, "c replays WAL") }); got != want {
			t.Errorf("with a delay of %s: %+v", delay, plan.Blocked)
		}
	}
}
