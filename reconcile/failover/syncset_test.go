package failover_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// A standby that has diverged reports everything that it has replayed as flushed when it connects.
func TestFirstSyncSetExcludesDivergedStandbys(t *testing.T) {
	unproven := []state.SyncSet{{K: 1, Members: []string{"b", "c"}}}
	for _, rule := range []struct {
		name, spec, seen string
		earlier          []state.SyncSet
		want             string
	}{
		{"all standbys are members if all have stopped replicating", "a b c d; k=2", "", nil, "2 of [a c d]"},
		{"an unreachable standby is excluded", "a b c d; k=2", "d silent 1m", nil, "2 of [a c]"},
		{"a standby is excluded even if too few remain", "a b c; k=2", "c silent 1m", nil, "2 of [a]"},
		{"the old primary is excluded if it may not have been promoted", "a b c", "", unproven, "1 of [c]"},
		{"the only other node is excluded", "a b", "", []state.SyncSet{{K: 1, Members: []string{"b"}}}, "2 of [b]"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := newCluster(t, rule.spec, "a silent 1m; b lsn 0/9000; "+rule.seen)
			s.rec.Sync.Previous = rule.earlier
			s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
			lines := s.lines(2)
			got := s.rec.Sync.Current
			if text := fmt.Sprintf("%d of %v", got.K, got.Members); s.rec.Primary != "b" || text != rule.want {
				t.Errorf("%s is the primary, and commits wait for %s, want %s: %q", s.rec.Primary, text, rule.want, lines)
			}
			if names := s.rec.Assignments["b"].Settings[pgconf.SyncNamesSetting]; names != pgconf.SyncNames(got) {
				t.Errorf("b has synchronous_standby_names = %s", names)
			}
		})
	}
}

// Commits wait for two of three standbys. Two promises suffice to choose a primary, but its commits need the third
// standby.
func TestAFailoverWaitsBrieflyForTheLastPromise(t *testing.T) {
	s := newCluster(t, "a b c d; k=2", "b lsn 0/9000", "a")
	if got := s.next(); got != "begin: PostgreSQL on node a has stopped" {
		t.Fatal(got)
	}
	d := s.obs.Nodes["d"]
	d.Report.AppliedSerial--
	s.obs.Nodes["d"] = d
	s.obs.Primary.PromisesRequestedFor = 10 * time.Millisecond
	if next := failover.Decide(s.rec, s.obs); next.Complete != nil || next.WaitingFor != "node d is about to disconnect from the old primary" {
		t.Errorf("got %+v, want to wait for the promise of d", next)
	}
	s.obs.Primary.PromisesRequestedFor = 200 * time.Millisecond
	if next := failover.Decide(s.rec, s.obs); next.Complete == nil {
		t.Errorf("the failover is still waiting: %s", next.WaitingFor)
	}
}

// Three nodes have promised. Commits need two standbys, and c will not stream for now.
func TestAFailoverDoesNotCountOnAStandbyThatWillNotStream(t *testing.T) {
	s := newCluster(t, "a b c d e; k=2", "b lsn 0/9000", "a")
	s.rec.StoppedReplication = map[string]state.Pause{"c": {}}
	if got := s.next(); got != "begin: PostgreSQL on node a has stopped" {
		t.Fatal(got)
	}
	e := s.obs.Nodes["e"]
	e.Report.AppliedSerial--
	s.obs.Nodes["e"] = e
	s.obs.Primary.PromisesRequestedFor = 10 * time.Millisecond
	if next := failover.Decide(s.rec, s.obs); next.Complete != nil || next.WaitingFor != "node e is about to disconnect from the old primary" {
		t.Errorf("got %+v, want to wait for the promise of e", next)
	}
}

// With five nodes, three promises suffice to choose a primary, and two standbys suffice to confirm its commits.
func TestFailoverDoesNotAwaitUnneededPromise(t *testing.T) {
	s := newCluster(t, "a b c d e; k=2", "b lsn 0/9000", "a")
	if got := s.next(); got != "begin: PostgreSQL on node a has stopped" {
		t.Fatal(got)
	}
	e := s.obs.Nodes["e"]
	e.Report.AppliedSerial--
	s.obs.Nodes["e"] = e
	s.obs.Primary.PromisesRequestedFor = 10 * time.Millisecond
	if next := failover.Decide(s.rec, s.obs); next.Complete == nil {
		t.Errorf("the failover waits: %s", next.WaitingFor)
	}
}
