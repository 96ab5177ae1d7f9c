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
