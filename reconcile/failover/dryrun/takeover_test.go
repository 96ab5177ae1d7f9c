package dryrun_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestATakeoverRequiresASharedClusterKey(t *testing.T) {
	none, old, rotated := state.Report{}, state.Report{KeyID: "1"}, state.Report{KeyID: "2", PreviousKeyID: "1"}
	for _, c := range []struct {
		name, host    string
		node, founder state.Report
		want          bool
	}{
		{"the same key", "10.0.0.1", old, old, true},
		{"a rotation", "10.0.0.1", old, rotated, true},
		{"another key", "10.0.0.1", old, state.Report{KeyID: "3"}, false},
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
