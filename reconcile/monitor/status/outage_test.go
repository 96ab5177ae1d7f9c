package status_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestNoPrimaryWithoutAFailover(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b w(witness)")
	for seen, want := range map[string]string{
		"":                    "",
		"a stopped; b silent": "PostgreSQL on node a is stopped",
		"a rejects-logins 1s": "PostgreSQL on node a rejects every login",
		"a silent":            "", // only its ramd may be down
	} {
		s := status.Of(w.Record, reconciletest.Observe(t, w, seen), planner.Plan{}, status.RaftStatus{HasQuorum: true})
		if s.NoPrimary != want {
			t.Errorf("%s: got %q, want %q", seen, s.NoPrimary, want)
		}
	}
}

func TestOnlyAPassiveSiteWithoutContactIsCutOff(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a(site=east) b(site=east) c(site=east) d(site=west) e(site=west)")
	for _, rule := range []struct {
		node, seen string
		cutOff     bool
	}{
		{"d", "a unheard; b unheard; c unheard", true},
		{"d", "a unheard; b unheard", false},
		{"c", "a unheard; b unheard", false},
	} {
		obs := reconciletest.Observe(t, w, rule.seen)
		obs.Leader = rule.node
		if s := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{}); (s.CutOff != nil) != rule.cutOff {
			t.Errorf("%+v: got %+v, %q", rule, s.CutOff, s.Warnings)
		}
	}
}
