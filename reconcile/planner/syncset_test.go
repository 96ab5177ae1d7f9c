package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// Both standbys had failed, so that commits waited for no standby.
func TestADegradedSyncSetGrowsWithEachStandbyThatReturns(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; k=2; on_standby_loss=degrade")
	rec := *w.Record
	rec.Sync = state.SyncState{}
	for seenText, want := range map[string]*state.SyncSet{
		"b silent 1m; c silent 1m": nil,
		"c silent 1m":              {K: 1, Members: []string{"b"}},
		"":                         {K: 2, Members: []string{"b", "c"}},
	} {
		if diff := cmp.Diff(want, newSyncSet(&rec, reconciletest.Observe(t, w, seenText))); diff != "" {
			t.Errorf("%s: %s", seenText, diff)
		}
	}
}

func TestAStandbyWithUnreadableDataLeavesTheSyncSet(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	want := &state.SyncSet{K: 1, Members: []string{"b"}}
	if diff := cmp.Diff(want, newSyncSet(w.Record, reconciletest.Observe(t, w, "c unreadable"))); diff != "" {
		t.Error(diff)
	}
}

func TestAStandbyWhoseWALReceiverHangsLeavesTheSyncSet(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for seen, want := range map[string]*state.SyncSet{
		"c unsent 5s, streaming 1m":  nil,
		"c unsent 20s, streaming 1m": {K: 1, Members: []string{"b"}},
	} {
		obs := reconciletest.Observe(t, w, seen)
		primary := obs.Nodes["a"]
		primary.Report.Server.Senders = slices.DeleteFunc(slices.Clone(primary.Report.Server.Senders),
			func(s pg.WALSender) bool { return s.Application == pg.ApplicationName("c") })
		obs.Nodes["a"] = primary
		if diff := cmp.Diff(want, newSyncSet(w.Record, obs)); diff != "" {
			t.Errorf("%s: %s", seen, diff)
		}
	}
}

// newSyncSet returns the sync set that the ready steps assign, or nil if they do not change it.
func newSyncSet(rec *state.Record, obs state.Observed) (set *state.SyncSet) {
	for _, s := range planner.ReadySteps(planner.Diff(rec.Spec, rec, obs)) {
		if e := s.Change(); e.Sync != nil {
			set = e.Sync
		}
	}
	return set
}

// After a failover, the first sync set includes the lost primary, here b, and lacks the standbys that promised too
// late.
func TestTheFirstSyncSetIsReplacedAsSoonAsCommitsWait(t *testing.T) {
	for _, rule := range []struct {
		name, spec, seen string
		first            state.SyncSet
		want             *state.SyncSet
	}{
		{
			"a recovering standby is not waited for while commits are blocked", "a b c d e; k=2", "b silent 1m; e starting",
			state.SyncSet{K: 2, Members: []string{"b", "c"}},
			&state.SyncSet{K: 2, Members: []string{"c", "d"}},
		},
		{
			"the lost primary stays a member while its last report is recent", "a b c d e; k=2", "b stopped; e starting",
			state.SyncSet{K: 2, Members: []string{"b", "c"}},
			&state.SyncSet{K: 2, Members: []string{"b", "c", "d"}},
		},
		{
			"a recovering standby is waited for while commits succeed", "a b c d e; k=2", "e starting",
			state.SyncSet{K: 2, Members: []string{"b", "c"}},
			nil,
		},
		{
			"the set is not degraded while a standby is about to stream", "a b c d; k=2; on_standby_loss=degrade", "b silent 1m; d idle",
			state.SyncSet{K: 2, Members: []string{"b", "c"}},
			nil,
		},
		{
			"the set is degraded if that standby does not begin to stream", "a b c d; k=2; on_standby_loss=degrade", "b silent 1m; d idle, apart 3s",
			state.SyncSet{K: 2, Members: []string{"b", "c"}},
			&state.SyncSet{K: 1, Members: []string{"c"}},
		},
		{
			"commits do not continue without standbys while one is about to stream", "a b c; on_standby_loss=degrade", "b silent 1m; c idle",
			state.SyncSet{K: 1, Members: []string{"b"}},
			nil,
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.spec)
			rec := *w.Record
			rec.Sync = state.SyncState{Current: rule.first}
			if diff := cmp.Diff(rule.want, newSyncSet(&rec, reconciletest.Observe(t, w, rule.seen))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A diverged standby must be rewound, which can take a long time.
func TestDegradingDoesNotAwaitDivergedStandby(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c d; k=2; on_standby_loss=degrade")
	rec, obs := *w.Record, reconciletest.Observe(t, w, "b silent 1m; d idle")
	rec.Sync = state.SyncState{Current: state.SyncSet{K: 2, Members: []string{"b", "c"}}}
	a := obs.Nodes["a"]
	a.Report.Server.Timeline, a.Report.Server.SwitchPoint = 2, 1
	obs.Nodes["a"] = a
	if diff := cmp.Diff(&state.SyncSet{K: 1, Members: []string{"c"}}, newSyncSet(&rec, obs)); diff != "" {
		t.Error(diff)
	}
}

// With a long failover.detect, the standbys report that they receive no WAL before the primary is considered lost.
func TestTheSyncSetStaysWhileThePrimaryMayBeLost(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; on_standby_loss=degrade")
	obs := reconciletest.Observe(t, w, "b idle, apart 4s; c idle, apart 4s")
	a := obs.Nodes["a"]
	for since, want := range map[time.Duration]*state.SyncSet{
		time.Second:             {},
		2500 * time.Millisecond: nil,
	} {
		a.SinceReport = since
		obs.Nodes["a"] = a
		if diff := cmp.Diff(want, newSyncSet(w.Record, obs)); diff != "" {
			t.Errorf("the primary has reported %s ago: %s", since, diff)
		}
	}
}

// The primary's downtime does not count as time in which its standbys failed to stream.
func TestASlowRestartOfThePrimaryDoesNotDegradeTheSyncSet(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; on_standby_loss=degrade")
	obs := reconciletest.Observe(t, w, "b idle, apart 30s; c idle, apart 30s")
	a := obs.Nodes["a"]
	var reports state.Reports
	reports.Add(a.Report, obs.Now)
	a.Report.Server.PID++
	for _, c := range []struct {
		at   time.Duration
		want *state.SyncSet
	}{{30 * time.Second, nil}, {31 * time.Second, nil}, {33 * time.Second, &state.SyncSet{}}} {
		reports.Add(a.Report, obs.Now.Add(c.at))
		a.NewlyWritable = reports.Nodes(w.Record, obs.Now.Add(c.at))["a"].NewlyWritable
		obs.Nodes["a"] = a
		if diff := cmp.Diff(c.want, newSyncSet(w.Record, obs)); diff != "" {
			t.Errorf("report at %s: %s", c.at, diff)
		}
	}
}
