package liveness_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestVotersStaggerTheirElections(t *testing.T) {
	const detect = 600 * time.Millisecond
	voters := []string{"c", "a", "d", "b"}
	for _, test := range []struct {
		rule, own, leader string
		after             time.Duration // zero for never
	}{
		{"the first voter starts an election after half of detect", "a", "d", detect / 2},
		{"the next voter starts a sixth of detect later", "b", "d", detect/2 + detect/6},
		{"the leader does not count in the order", "b", "a", detect / 2},
		{"the last of three voters starts before detect expires", "d", "a", detect/2 + 2*detect/6},
		{"a leader does not replace itself", "a", "a", 0},
		{"a nonvoter starts no election", "e", "a", 0},
	} {
		turn, ok := liveness.CampaignDelayOf(voters, test.own, test.leader, detect)
		if turn.First != test.after || ok != (test.after > 0) {
			t.Errorf("%s: the election starts after %s (%t)", test.rule, turn.First, ok)
		}
		if ok && turn.Retry != 3*detect/6 {
			t.Errorf("%s: the next election starts after %s, in another voter's turn", test.rule, turn.Retry)
		}
	}
}

func TestMayRunWithoutLease(t *testing.T) {
	quorum := state.SyncState{Current: state.SyncSet{K: 1, Members: []string{"b"}}}
	for _, test := range []struct {
		rule    string
		members int
		mode    spec.Mode
		sync    state.SyncState
		want    bool
	}{
		{"the only node of a cluster: no other node can promote a standby", 1, spec.ModeQuorum, state.SyncState{}, true},
		{"the only node, in async mode", 1, spec.ModeAsync, state.SyncState{}, true},
		{"a primary with synchronous standbys", 2, spec.ModeQuorum, quorum, true},
		{"a primary without synchronous standbys", 2, spec.ModeAsync, state.SyncState{}, false},
	} {
		c := spec.NewCluster("demo")
		c.Replication.Mode = test.mode
		rec := &state.Record{Spec: c, Primary: "a", Sync: test.sync, Members: map[string]state.Member{"a": {}}}
		if test.members > 1 {
			rec.Members["b"] = state.Member{}
		}
		if got := liveness.MayRunWithoutLease(rec, "a"); got != test.want {
			t.Errorf("%s: MayRunWithoutLease = %t, want the opposite", test.rule, got)
		}
	}
}

func TestAnAgentNeverReturnsToTheLeaseOfAnEarlierRevision(t *testing.T) {
	var tracker liveness.TimeoutTracker
	for second, step := range []struct {
		name                string
		seen                state.Timeouts
		lease, unchangedFor time.Duration
	}{
		{"the first revision", state.Timeouts{Revision: 1, Lease: time.Minute}, time.Minute, 0},
		{"a lower lease", state.Timeouts{Revision: 2, Lease: time.Second}, time.Second, 0},
		{"a lagging cluster state", state.Timeouts{Revision: 1, Lease: time.Minute}, time.Second, time.Second},
		{"another change of the spec", state.Timeouts{Revision: 3, Lease: time.Second}, time.Second, 2 * time.Second},
		{"a higher lease", state.Timeouts{Revision: 4, Lease: time.Hour}, time.Hour, 0},
	} {
		now := time.Unix(int64(second), 0)
		lease := tracker.Add(step.seen, now).Lease
		if r := tracker.Report(now); lease != step.lease || r.UnchangedFor != step.unchangedFor {
			t.Errorf("%s: the lease is %s, unchanged for %s", step.name, lease, r.UnchangedFor)
		}
	}
}

func TestALeaseIsDelegableOnlyWhileEveryCommitWaitsForStandbys(t *testing.T) {
	waits, alone := state.SyncSet{K: 1, Members: []string{"b"}}, state.SyncSet{}
	delegable := liveness.Lease{Term: 2, Delegable: true}
	for _, test := range []struct {
		rule         string
		set          state.SyncSet // in the cluster state, which has term 2 and serial 5
		term, serial uint64        // of the assignment
		names        string
		previous     liveness.Lease
		want         bool
	}{
		{"commits wait", waits, 2, 5, "ANY 1 (b)", liveness.Lease{}, true},
		{"commits do not wait", alone, 2, 5, "", delegable, false},
		{"a lagging state keeps the permission", waits, 2, 6, "ANY 1 (c)", delegable, true},
		{"a lagging state does not give it", waits, 2, 6, "ANY 1 (c)", liveness.Lease{Term: 2}, false},
		{"nor does the lease of another term", waits, 2, 6, "ANY 1 (c)", liveness.Lease{Term: 1, Delegable: true}, false},
		{"a later assignment ends it", waits, 2, 6, "", delegable, false},
		{"a switchover keeps it", waits, 3, 6, "", delegable, true},
	} {
		rec := &state.Record{
			Spec: spec.NewCluster("demo"), Term: 2, Primary: "a", Sync: state.SyncState{Current: test.set},
			Assignments: map[string]state.Assignment{"a": {Serial: 5}},
		}
		a := state.Assignment{Node: "a", Term: test.term, Serial: test.serial}
		a.Settings = map[string]string{"synchronous_standby_names": test.names}
		for format, graceIfDelegable := range map[int]time.Duration{7: 0, 8: 25 * time.Second} {
			rec.Format = format
			want := liveness.Lease{Term: 2, Delegable: test.want}
			if test.want {
				want.Grace = graceIfDelegable
			}
			if got := liveness.NextLease(rec, a, test.previous, 2, time.Time{}); got != want {
				t.Errorf("%s, cluster version %d: got %+v, want %+v", test.rule, format, got, want)
			}
		}
	}
}

func TestOnlyALowerSynchronousCommitBypassesTheStandbys(t *testing.T) {
	rec := &state.Record{Spec: spec.NewCluster("demo")}
	rec.Spec.Postgres.Version = 17
	rec.Spec.Replication.SyncStandbys = 1
	for setting, want := range map[pg.RoleSetting]bool{
		{Name: "synchronous_commit", Value: "local", Role: "app"}:        true,
		{Name: "synchronous_commit", Value: "false", Database: "app"}:    true,
		{Name: "synchronous_commit", Value: "off", Subscription: true}:   true,
		{Name: "synchronous_commit", Value: "remote_apply", Role: "app"}: false,
		{Name: "jit", Value: "off", Role: "app"}:                         false,
	} {
		if got := liveness.BypassesStandbys(rec, []pg.RoleSetting{setting}); got != want {
			t.Errorf("%+v: got %t, want %t", setting, got, want)
		}
	}
}
