package survival_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const twoZones = "a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(witness,zone=z)"

func TestSurvivalOfADamagedCluster(t *testing.T) {
	for _, rule := range []struct{ spec, seen, lost, want string }{
		{twoZones, "", "x", "{automatic continue_in_one_zone none}"},
		{twoZones, "w silent", "x", "{manual stop none}"},
		{twoZones, "c stopped", "x", "{manual stop recent_commits}"},
		{twoZones, "c idle; d idle", "w", "{not_needed stop none}"},
		{"a b c", "c stopped", "b", "{not_needed stop none}"},
		{"a b c", "c lags 9s", "b", "{not_needed wait_for_a_lagging_standby none}"},
		{"a b c", "c lags 9s", "a", "{automatic wait_for_a_lagging_standby none}"},
		{"a b c", "c lags 9s", "c", "{not_needed continue none}"},
		{"a b c d", "c lags 9s", "b", "{not_needed continue none}"},
		{"a b c; on_standby_loss=degrade", "c lags 9s", "b", "{not_needed wait_for_a_lagging_standby none}"},
		{twoZones, "c lags 9s", "d", "{not_needed wait_for_a_lagging_standby none}"},
		// Established connections hide all of these.
		{"a b c", "a cannot-reach b raft; c cannot-reach b raft", "a", "{manual stop none}"},
		{"a b c", "a cannot-reach b api; c cannot-reach b api", "c", "{not_needed continue none}"}, // b still confirms
		{"a b c", "a cannot-reach b replication; c cannot-reach b replication", "a", "{automatic stop none}"},
		{"a b c", "b rejects-logins 2s", "a", "{automatic stop none}"},
		{"a b c", "b unchecked", "a", "{manual stop none}"},
		{"a b c", "a cannot-reach b raft", "a", "{automatic continue none}"},
		{"a b c", "c free 1GB", "b", "{not_needed stop none}"},
		// A node that is never promoted confirms no commits, although it is in another zone.
		{"a(zone=x) b(zone=x) c(zone=y) d(zone=z,priority=0)", "", "y", "{not_needed continue_in_one_zone none}"},
	} {
		w := reconciletest.ConvergedWorld(t, rule.spec)
		rows := survival.Now(w.Record, reconciletest.Observe(t, w, rule.seen))
		row := rows[slices.IndexFunc(rows, func(r survival.Row) bool { return r.Name == rule.lost })]
		if got := fmt.Sprint(row.Outcome); got != rule.want {
			t.Errorf("%+v: got %s", rule, got)
		}
	}
}

func TestSurvivalDoesNotCountOnAWitnessWithAFullDisk(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b w(witness,wal)")
	obs := reconciletest.Observe(t, w, "")
	view := obs.Nodes["w"]
	view.Report.WALStore = &state.WALStoreReport{WAL: view.Report.WALStore.WAL, State: state.StoreFailed, Problem: "no space"}
	obs.Nodes["w"] = view
	if row := survival.Now(w.Record, obs)[0]; row.Outcome.Commits != survival.CommitsStop {
		t.Errorf("no other node could confirm the commits of the next primary, but the table has %+v", row)
	}
}

func TestSurvivalOfASubscriptionThatDoesNotWaitForStandbys(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	view := obs.Nodes["a"]
	view.Report.Diagnostics = &pg.Diagnostics{
		RoleSettings: []pg.RoleSetting{{Name: "synchronous_commit", Value: "off", Subscription: true}},
	}
	obs.Nodes["a"] = view
	rows := survival.Now(w.Record, obs)
	if rows[0].Outcome.DataLoss != survival.LosesSubscribed || rows[1].Outcome.DataLoss != survival.LosesNothing {
		t.Errorf("got %+v, want a loss only with the primary", rows)
	}
}

func TestSurvivalRegressionsAreEffectsInOfflinePlans(t *testing.T) {
	strong, weak := reconciletest.MustSpec(t, twoZones), reconciletest.MustSpec(t, twoZones+"; survive=node")
	for _, rule := range []struct {
		before, after *spec.Cluster
		want          []string
	}{
		{weak, strong, nil},
		{strong, reconciletest.MustSpec(t, "a b c d w(witness)"), []string{"stops spreading commits and votes over zones"}},
		{strong, weak, []string{"lets the cluster survive less: after the loss of zone x or y, " +
			"failover is manual, commits stop, recent commits can be lost"}},
	} {
		plan, err := preview.Plan(rule.before, rule.after)
		var got []string
		for _, e := range plan.Effects {
			got = append(got, e.Text)
		}
		if diff := cmp.Diff(rule.want, got); err != nil || diff != "" || plan.Survival == nil {
			t.Errorf("error %v, table %v, effects (-want +got):\n%s", err, plan.Survival, diff)
		}
	}
}

func BenchmarkSurvival(b *testing.B) {
	for _, size := range []int{3, 100} {
		var nodes strings.Builder
		for i := range size {
			fmt.Fprintf(&nodes, "n%d(zone=z%d) ", i, i%3)
		}
		topology := reconciletest.MustSpec(b, nodes.String()).Topology()
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			for b.Loop() {
				survival.Of(topology)
			}
		})
	}
}
