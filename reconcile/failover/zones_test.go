package failover_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

const twoZones = "a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(witness,zone=z)"

// Node a is lost, and c and d have promised. Node b has not, and its report is not overdue yet.
func TestZoneOfTheFirstSyncSet(t *testing.T) {
	const ms = time.Millisecond
	for _, rule := range []struct {
		name           string
		silent, waited time.Duration
		want           string
	}{
		{"a silent node gets a moment to respond", 1500 * ms, 50 * ms, "wait"},
		{"then the local standby stands in", 1500 * ms, 100 * ms, "1 of [d]"},
		{"a node that reports is awaited", 200 * ms, 500 * ms, "wait"},
		{"and commits still wait for its zone afterwards", 200 * ms, 1100 * ms, "1 of [a]"},
	} {
		s := newCluster(t, twoZones, "a silent 1m; c lsn 0/9000")
		s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
		b := s.obs.Nodes["b"]
		s.next()
		b.SinceReport = rule.silent
		s.obs.Nodes["b"], s.obs.Primary.PromisesRequestedFor = b, rule.waited
		got := "wait"
		if complete := failover.Decide(s.rec, s.obs).Complete; complete != nil {
			got = fmt.Sprintf("%d of %v", complete.Sync.K, complete.Sync.Members)
		}
		if got != rule.want {
			t.Errorf("%s: got %s, want %s", rule.name, got, rule.want)
		}
	}
}

func TestZoneOfTheStandbysIsLost(t *testing.T) {
	const ms = time.Millisecond
	for _, rule := range []struct {
		name                string
		silent, unconfirmed time.Duration
		replans, lost       bool
	}{
		{"only the link to the primary has stalled", 900 * ms, time.Minute, false, false},
		{"one report is late", 1500 * ms, 990 * ms, true, false},
		{"two reports are missing", 2000 * ms, 990 * ms, true, true},
		{"only ramd is down", 2000 * ms, 0, true, false},
	} {
		s := newCluster(t, twoZones, "")
		s.obs.Leader = "w"
		for name, view := range s.obs.Nodes {
			if view.NewlyWritable = false; name == "c" || name == "d" {
				view.SinceReport, view.UnconfirmedFor = rule.silent, rule.unconfirmed
			}
			s.obs.Nodes[name] = view
		}
		replans, lost := failover.MayNeedStandIns(s.rec, s.obs), failover.OtherZonesLost(s.rec, s.obs)
		if replans != rule.replans || lost != rule.lost {
			t.Errorf("%s: plans again %t, lost %t", rule.name, replans, lost)
		}
	}
}

func TestZoneOfTheRaftLeader(t *testing.T) {
	for _, rule := range []struct{ spec, seen, leader, want string }{
		{"a b c", "", "a", "b"},
		{"a b c", "a cannot-reach b api; c cannot-reach b api", "a", "c"},
		{"a b c", "a cannot-reach b api; c cannot-reach b api", "b", "c"},
		{"a b c", "a cannot-reach b api", "b", "c"},
		{"a b c", "a cannot-reach b api", "c", ""},
		{"a b c", "a cannot-reach b api, cannot-reach c api", "b", ""},
		{"a b c", "a cannot-reach b api, cannot-reach b raft; c cannot-reach b api, cannot-reach b raft", "b", ""},
		{"a b c", "a cannot-reach b api; c silent", "b", "a"},
		{"a b c", "a cannot-reach b api; c silent", "a", ""},
		{"a b c", "a cannot-reach b api; b cannot-reach a api; c silent", "b", ""},
		{"a b c", "a cannot-reach b api, cannot-reach c api; b cannot-reach c api; c cannot-reach b api", "b", "a"},
		{"a b w(witness)", "", "a", "w"},
		{"a b w(witness)", "", "b", ""},
		{twoZones, "", "b", "w"},
		{twoZones, "", "c", "w"},
		{twoZones, "w silent", "b", "c"},
		{twoZones, "", "w", ""},
	} {
		s := newCluster(t, rule.spec, rule.seen)
		s.obs.Leader = rule.leader
		if got := failover.BetterLeader(s.rec, s.obs); got != rule.want {
			t.Errorf("%+v: got %q", rule, got)
		}
	}
}
