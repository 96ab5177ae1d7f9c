package status_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// eventLines formats the message and reason of each event.
func eventLines(events []state.Event) string {
	var lines []string
	for _, e := range events {
		line := e.Message
		if e.Reason != "" {
			line += " (" + e.Reason + ")"
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

// Each observation is compared with the stored events, not with the leader's memory, because the leader may change
// between any two observations. The next leader may be a build with other wording, so messages are not compared.
func TestEveryObservationIsReportedOnce(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := new(*w.Record)
	// The simulated leader has already recorded the start of the servers.
	rec.Events = slices.DeleteFunc(slices.Clone(rec.Events), func(e state.Event) bool {
		return e.Topic == state.TopicServer || e.Topic == state.TopicWritable
	})
	for _, observe := range []struct{ seen, want string }{
		{"a stopped; b stopped", ""},
		{"", "PostgreSQL on node a is running; PostgreSQL on node b is running; node a accepts writes (it is the primary of term 1, on timeline 1)"},
		{"", ""},
		{"b stopping", "PostgreSQL on node b is stopping"},
		{"b stopped", ""},
		{"", "PostgreSQL on node b is running"},
		{"b silent 5s", ""},
		{"b stopped", "PostgreSQL on node b is stopped"},
	} {
		events := status.EventsOf(rec, reconciletest.Observe(t, w, observe.seen))
		if diff := cmp.Diff(observe.want, eventLines(events)); diff != "" {
			t.Errorf("%q: %s", observe.seen, diff)
		}
		for i := range events {
			events[i].Message = "reworded"
		}
		rec = reconciletest.Apply(t, rec, state.Command{Progress: &state.Progress{Events: events}})
	}
}

// Only the latest events are stored.
func TestDroppedEventsAreNotRepeated(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	rec.Events = []state.Event{{Seq: 5000, At: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), Kind: state.EventJob, Message: "a backup"}}
	if events := status.EventsOf(&rec, reconciletest.Observe(t, w, "")); len(events) > 0 {
		t.Errorf("nothing has changed, but the events are: %s", eventLines(events))
	}
	if got := eventLines(status.EventsOf(&rec, reconciletest.Observe(t, w, "b stopped"))); got != "PostgreSQL on node b is stopped" {
		t.Errorf("events = %q, want only that PostgreSQL on node b is stopped", got)
	}
}

func TestDivergedWritesAreReportedOnce(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	at := time.Date(2026, 12, 23, 19, 1, 41, 0, time.UTC)
	written := &pg.DivergedWAL{Timeline: 2, From: 0x3000000, To: 0x3010000, Transactions: 500, First: at, Last: at.Add(time.Minute)}
	const since = "500 transactions (64 kB of WAL), committed from 2026-12-23 19:01:41 to 19:02:41 UTC"
	rec := reconciletest.Apply(t, w.Record, state.Command{Progress: &state.Progress{Events: status.EventsOf(w.Record, reconciletest.Observe(t, w, ""))}})
	kept := []pg.KeptFiles{{Path: "/data.ram-wal-1", At: at, Reason: "node a lacks them", WAL: written}, {Path: "/data.ram-aside-1", At: at, Temporary: true}}
	for _, observe := range []struct {
		written *pg.DivergedWAL
		kept    []pg.KeptFiles
		want    string
	}{
		{nil, nil, ""},
		{written, nil, ""},
		{nil, kept, "node b has moved aside /data.ram-wal-1 (node a lacks them: " + since + ")"},
		{nil, kept, ""},
		{nil, nil, ""},
	} {
		obs := reconciletest.Observe(t, w, "")
		view := obs.Nodes["b"]
		view.Report.ManualPromotion, view.Report.Kept = observe.written, observe.kept
		obs.Nodes["b"] = view
		events := status.EventsOf(rec, obs)
		if diff := cmp.Diff(observe.want, eventLines(events)); diff != "" {
			t.Error(diff)
		}
		rec = reconciletest.Apply(t, rec, state.Command{Progress: &state.Progress{Events: events}})
	}
}

func TestATimeWithoutALeaderIsReportedByTheNextOne(t *testing.T) {
	for _, rule := range []struct {
		name  string
		since map[string]time.Duration // since each node last observed the previous leader
		want  string
	}{
		{"an election", map[string]time.Duration{"a": 4 * time.Second, "b": 4 * time.Second, "c": 4 * time.Second}, ""},
		{"a lost majority", map[string]time.Duration{"a": 62 * time.Second, "b": 65 * time.Second}, "there was no Raft leader from 2026-11-22T11:58:58Z to 2026-11-22T11:59:58Z (1m)"},
		{"a node that was cut off from a leader", map[string]time.Duration{"a": time.Hour, "b": 4 * time.Second}, ""},
		{"only a minority reports the outage", map[string]time.Duration{"a": time.Hour}, ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			obs := state.Observed{Now: time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC), Nodes: map[string]state.NodeView{}}
			for _, name := range []string{"a", "b", "c"} {
				obs.Raft = append(obs.Raft, state.RaftMember{Name: name, Voter: true})
				v := state.NodeView{Reported: true, Reachable: true}
				v.Report.SincePreviousLeader = rule.since[name]
				obs.Nodes[name] = v
			}
			var got string
			rec := &state.Record{}
			for _, e := range status.Leaderless(rec, obs, 2*time.Second) {
				got += e.Message
				e.At = obs.Now
				rec.Events = append(rec.Events, e)
			}
			if got != rule.want {
				t.Errorf("%q, want %q", got, rule.want)
			}
			if again := status.Leaderless(rec, obs, time.Second); len(again) > 0 {
				t.Errorf("the next leader reports the outage again: %q", eventLines(again))
			}
		})
	}
}

// The nodes disregard a brief leadership, so they report both outages as one.
func TestAnOutageSoonAfterAnotherHasItsOwnEvent(t *testing.T) {
	view := state.NodeView{Reported: true, Report: state.Report{
		RamdFacts: state.RamdFacts{SincePreviousLeader: time.Hour},
	}}
	obs := state.Observed{
		Now:   time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC),
		Nodes: map[string]state.NodeView{"a": view}, Raft: []state.RaftMember{{Name: "a", Voter: true}},
	}
	for sinceEvent, want := range map[time.Duration]string{
		time.Minute:     "there was no Raft leader from 2026-11-22T11:59:00Z to 2026-11-22T12:00:00Z (1m)",
		7 * time.Second: "", // the brief leadership, and an ordinary election
	} {
		rec := &state.Record{Events: []state.Event{{Kind: state.EventLeader, At: obs.Now.Add(-sinceEvent)}}}
		var got string
		for _, e := range status.Leaderless(rec, obs, 0) {
			got += e.Message
		}
		if got != want {
			t.Errorf("%s after the first event: %q, want %q", sinceEvent, got, want)
		}
	}
}
