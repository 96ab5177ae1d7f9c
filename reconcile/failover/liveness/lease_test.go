package liveness_test

import (
	"testing"
	"time"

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

func TestALeaseIsSuspendableOnlyWhileEveryCommitWaitsForStandbys(t *testing.T) {
	waits, alone := state.SyncSet{K: 1, Members: []string{"b"}}, state.SyncSet{}
	suspendable := liveness.Lease{Term: 2, Suspendable: true}
	for _, test := range []struct {
		rule         string
		set          state.SyncSet // in the cluster state, which has term 2 and serial 5
		term, serial uint64        // of the assignment
		names        string
		previous     liveness.Lease
		want         bool
	}{
		{"commits wait", waits, 2, 5, "ANY 1 (b)", liveness.Lease{}, true},
		{"commits do not wait", alone, 2, 5, "", suspendable, false},
		{"a lagging state keeps the permission", waits, 2, 6, "ANY 1 (c)", suspendable, true},
		{"a lagging state does not give it", waits, 2, 6, "ANY 1 (c)", liveness.Lease{Term: 2}, false},
		{"nor does the lease of another term", waits, 2, 6, "ANY 1 (c)", liveness.Lease{Term: 1, Suspendable: true}, false},
		{"a later assignment ends it", waits, 2, 6, "", suspendable, false},
		{"a switchover keeps it", waits, 3, 6, "", suspendable, true},
	} {
		rec := &state.Record{
			Spec: spec.NewCluster("demo"), Term: 2, Primary: "a", Sync: state.SyncState{Current: test.set},
			Assignments: map[string]state.Assignment{"a": {Serial: 5}},
		}
		a := state.Assignment{Node: "a", Term: test.term, Serial: test.serial}
		a.Settings = map[string]string{"synchronous_standby_names": test.names}
		if got := liveness.Suspendable(rec, 2, a, test.previous); got != test.want {
			t.Errorf("%s: got %t, want %t", test.rule, got, test.want)
		}
	}
}
