package dryrun_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestATakeoverRequiresASharedClusterKey(t *testing.T) {
	var none state.Report
	old := state.Report{RamdFacts: state.RamdFacts{KeyID: "1"}}
	rotated := state.Report{RamdFacts: state.RamdFacts{KeyID: "2", PreviousKeyID: "1"}}
	for _, c := range []struct {
		name, host    string
		node, founder state.Report
		want          bool
	}{
		{"the same key", "10.0.0.1", old, old, true},
		{"a rotation", "10.0.0.1", old, rotated, true},
		{"another key", "10.0.0.1", old, state.Report{RamdFacts: state.RamdFacts{KeyID: "3"}}, false},
		{"a missing key", "10.0.0.1", none, old, false},
		{"no keys", "10.0.0.1", none, none, false},
		{"no keys on one machine", "127.0.0.2", none, none, true},
	} {
		w := reconciletest.ConvergedWorld(t, "a(site=east) b(site=west) c(site=west); async")
		rec, obs := w.Record, reconciletest.Observe(t, w, "a silent")
		rec.Spec.Nodes[2].Host = c.host
		for name, keys := range map[string]state.Report{"b": c.founder, "c": c.node} {
			view := obs.Nodes[name]
			view.Report.KeyID, view.Report.PreviousKeyID = keys.KeyID, keys.PreviousKeyID
			obs.Nodes[name] = view
		}
		if p := dryrun.PreviewTakeover(rec, obs, "west", "b"); p.Rejected() == c.want {
			t.Errorf("%s: the rejections are %q", c.name, p.Rejections)
		}
	}
}

func TestATakeoverWarnsOfAnotherSilentSite(t *testing.T) {
	for seen, want := range map[string]int{"a silent": 0, "a silent; c silent": 1} {
		w := reconciletest.ConvergedWorld(t, "a(site=east) b(site=west) c(site=north); async")
		rec, obs := w.Record, reconciletest.Observe(t, w, seen)
		if p := dryrun.PreviewTakeover(rec, obs, "west", "b"); p.Rejected() || len(p.Warnings) != want {
			t.Errorf("%s: %+v", seen, p)
		}
	}
}

// The site lost the others during a swap, and b was promoted without its site receiving that log entry.
func TestATakeoverChoosesAPrimaryThatTheClusterStateLacks(t *testing.T) {
	for name, c := range map[string]struct {
		timeline pg.Timeline
		permit   uint64
		manual   *pg.DivergedWAL
		want     string
	}{
		"a later primary":    {timeline: 2, permit: 100, want: "b"},
		"a previous primary": {timeline: 0, permit: 1},
		"a manual promotion": {timeline: 2, permit: 100, manual: &pg.DivergedWAL{}},
		"a manual promotion that the agent has not detected": {timeline: 2},
	} {
		w := reconciletest.ConvergedWorld(t, "a(site=east) b(site=west); async")
		rec, obs := w.Record, reconciletest.Observe(t, w, "a silent")
		rec.Timeline = 1
		view := obs.Nodes["b"]
		r := &view.Report
		r.Server, r.UsedStartPermit, r.ManualPromotion = pg.Server{State: pg.ServerStopped}, c.permit, c.manual
		r.Data.ControlState, r.Data.Standby, r.Data.RecoveryTimeline = "in production", false, c.timeline
		obs.Nodes["b"] = view
		if p := dryrun.PreviewTakeover(rec, obs, "west", "b"); p.To != c.want {
			t.Errorf("%s: got %+v, want the target %q", name, p, c.want)
		}
	}
	in := state.FailoverInput{
		Kind: state.KindFailover, Site: "west", Target: "b", AcceptLoss: true, OldPrimaryStopped: true,
		OldPrimary: state.OldPrimary{Node: "a", LeaseExpired: true},
		Nodes: []state.Candidate{
			{Node: "b", Priority: 100, Reachable: true, Promised: true, NeedsRewind: true, IntactOldPrimary: true, Timeline: 2},
		},
	}
	if d := failover.ChoosePrimary(in); d.PromoteDiverged != "b" {
		t.Errorf("got %+v, want b to continue with its own WAL", d)
	}
}

func TestATakeoverPrefersTheRelay(t *testing.T) {
	for relay, cascading := range map[string]string{"b": "c", "c": "b"} {
		w := reconciletest.ConvergedWorld(t, "a(site=east) b(site=west) c(site=west); async")
		rec, obs := w.Record, reconciletest.Observe(t, w, "a silent")
		for name, timeline := range map[string]pg.Timeline{relay: 0, cascading: 1} {
			assigned := rec.Assignments[name]
			assigned.Data.CascadeTimeline = timeline
			rec.Assignments[name] = assigned
			view := obs.Nodes[name]
			view.Report.KeyID = "shared"
			obs.Nodes[name] = view
		}
		if p := dryrun.PreviewTakeover(rec, obs, "west", "b"); p.To != relay {
			t.Errorf("got %+v, want the target %s", p, relay)
		}
	}
}
