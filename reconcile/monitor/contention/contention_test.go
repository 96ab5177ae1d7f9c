package contention

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// queued returns a server on which sessions wait for a lock, each behind the previous one and the first behind head.
func queued(head pg.Backend, waiters int, lock string) Sample {
	backends := []pg.Backend{head}
	for i := range waiters {
		backends = append(backends, pg.Backend{
			PID: 100 + i, Type: pg.BackendClient, User: "web", WaitType: "Lock", WaitEvent: lock, BlockedBy: []int{backends[i].PID},
		})
	}
	return Sample{Node: "a", Activity: pg.Activity{MaxConnections: 13, ReservedConnections: 3, Backends: backends}}
}

func TestConditionsOfTwoSamples(t *testing.T) {
	holder := pg.Backend{PID: 7, Type: pg.BackendClient, User: "app", Database: "shop", State: "active"}
	later := holder
	later.TransactionStarted = time.Unix(5, 0)
	committing := holder
	committing.WaitEvent = "SyncRep"
	deadlocked := holder
	deadlocked.BlockedBy = []int{100}
	reading := holder
	reading.SnapshotAge = new(int64)
	standby := queued(reading, 0, "")
	standby.Server = pg.Server{ReplayWait: pg.ReplayWaitQuery, ReplayWaitFor: 12 * time.Second}
	long := queued(holder, 5, "tuple")
	full := queued(committing, 9, "tuple")

	for _, rule := range []struct {
		name          string
		first, second Sample
		want          string
	}{
		{"a long queue names its head", long, long, "error lock_queue: session 7 (user app, database shop, active) blocks 5 sessions"},
		{"a new queue", Sample{}, long, ""},
		{"a queue that has ended", long, queued(holder, 0, ""), ""},
		{"a queue that moves", long, queued(later, 5, "tuple"), ""},
		{"a short queue", long, queued(holder, 4, "tuple"), "info lock_queue"},
		{"an election", long, queued(holder, 5, "advisory"), "info lock_queue"},
		{"a commit that waits for standbys", long, queued(committing, 5, "tuple"), ""},
		{"a deadlock", long, queued(deadlocked, 1, "tuple"), ""},
		{"a peak of connections", long, full, ""},
		{"exhausted connections", full, full, "error connections_exhausted: all connections are in use " +
			"(max_connections is 13, with 3 reserved); user web has 9"},
		{
			"a snapshot conflict", long, standby,
			"warning replay_blocked: a query has blocked WAL replay for 12s; the oldest snapshot is that of session 7",
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			rule.first.At = time.Unix(0, 0)
			rule.second.At = time.Unix(10, 0)
			history, _ := History{}.Next(rule.first)
			_, conditions := history.Next(rule.second)
			got := ""
			for _, c := range conditions {
				got += fmt.Sprintf("%s %s: %s\n", c.Severity, c.Code, c.Message)
			}
			if !strings.HasPrefix(got, rule.want) || (got == "") != (rule.want == "") {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestOneFreeConnectionDoesNotEndAnExhaustionAtOnce(t *testing.T) {
	var history History
	got := ""
	for i, clients := range []int{10, 9, 10, 9, 9, 9, 10, 10, 5} {
		s := queued(pg.Backend{WaitEvent: "SyncRep"}, clients, "tuple")
		s.At = time.Unix(int64(10*i), 0)
		var conditions []state.Condition
		history, conditions = history.Next(s)
		got += fmt.Sprint(len(conditions))
	}
	if want := "001110010"; got != want {
		t.Errorf("the numbers of conditions are %s, want %s", got, want)
	}
}

func TestOnlyAWaitForThePoolIsACondition(t *testing.T) {
	for name, rule := range map[string]struct {
		pooler state.PoolerReport
		want   int
	}{
		"a long wait":   {state.PoolerReport{Server: "a", LongestWait: time.Minute}, 1},
		"a short wait":  {state.PoolerReport{Server: "a", LongestWait: time.Second}, 0},
		"planned work":  {state.PoolerReport{Server: "a", LongestWait: time.Minute, Held: true}, 0},
		"a lost server": {state.PoolerReport{Server: "b", LongestWait: time.Minute}, 0},
	} {
		report := state.Report{
			Server:       pg.Server{State: pg.ServerRunning},
			NetworkFacts: state.NetworkFacts{Pooler: &rule.pooler},
		}
		obs := state.Observed{Nodes: map[string]state.NodeView{"a": {Reachable: true, Report: report}}}
		if got := WaitingClients(&state.Record{}, obs); len(got) != rule.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestAShortQueueIsAnErrorAfterAMinute(t *testing.T) {
	holder := pg.Backend{PID: 7, Type: pg.BackendClient}
	pair := queued(holder, 2, "tuple")
	// The second queue is longer, but has lasted for only ten seconds.
	two := queued(holder, 2, "tuple")
	two.Activity.Backends = append(two.Activity.Backends, pg.Backend{PID: 8, Type: pg.BackendClient})
	for pid := 200; pid < 203; pid++ {
		waiter := pg.Backend{PID: pid, Type: pg.BackendClient, WaitType: "Lock", WaitEvent: "tuple", BlockedBy: []int{8}}
		two.Activity.Backends = append(two.Activity.Backends, waiter)
	}
	for _, rule := range []struct {
		name         string
		first, later Sample
		seconds      int64
		want         state.Severity
	}{
		{"two sessions, briefly", pair, pair, 59, state.Info},
		{"two sessions", pair, pair, 60, state.Failure},
		{"one session", pair, queued(holder, 1, "virtualxid"), 60, state.Info},
		{"an election", pair, queued(holder, 2, "advisory"), 60, state.Info},
		{"beside a newer queue", pair, two, 60, state.Failure},
	} {
		rule.first.At = time.Unix(0, 0)
		history, _ := History{}.Next(rule.first)
		rule.later.At = time.Unix(rule.seconds-10, 0)
		history, _ = history.Next(rule.later)
		rule.later.At = time.Unix(rule.seconds, 0)
		_, conditions := history.Next(rule.later)
		if len(conditions) != 1 || conditions[0].Severity != rule.want {
			t.Errorf("%s: got %+v, want the severity %s", rule.name, conditions, rule.want)
		}
	}
}
