package notify_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var noon = time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)

// record returns the state of a formed cluster whose spec has the notify block.
func record(t *testing.T, n spec.Notify) *state.Record {
	t.Helper()
	c := spec.NewCluster("orders")
	c.Notify = []spec.Notify{n}
	return apply(t, &state.Record{Format: state.RecordFormat, Cluster: "orders"}, state.Command{AcceptSpec: &state.AcceptSpec{Spec: c}})
}

func apply(t *testing.T, rec *state.Record, cmd state.Command) *state.Record {
	t.Helper()
	cmd.At = noon
	next, err := state.Transition(rec, cmd)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func withEvents(t *testing.T, rec *state.Record, events ...state.Event) *state.Record {
	t.Helper()
	return apply(t, rec, state.Command{Progress: &state.Progress{Events: events}})
}

var (
	diskFull     = state.Event{Kind: state.EventDisk, Severity: state.Failure, Node: "a", Message: "a disk of node a is full", Reason: "no\nroom"}
	nodeGone     = state.Event{Kind: state.EventNode, Severity: state.Warning, Node: "b", Message: "node b does not respond"}
	backupFailed = state.Event{Kind: state.EventJob, Severity: state.Failure, Message: "job 4 failed"}
	backupDone   = state.Event{Kind: state.EventJob, Severity: state.Info, Message: "job 5 done"}
)

func messages(m notify.Message) string {
	var list []string
	for _, e := range m.Events {
		list = append(list, e.Message)
	}
	return strings.Join(list, ", ")
}

func TestSubscribedEventsAreDeliveredOnce(t *testing.T) {
	oncall := spec.NewNotify("oncall")
	rec := record(t, oncall)
	if m, _, ok := notify.Next(rec, oncall, rec.Notified["oncall"]); ok {
		t.Errorf("a new receiver gets past events: %s", m.Text)
	}
	rec = withEvents(t, rec, diskFull, nodeGone, backupFailed, backupDone)
	m, after, ok := notify.Next(rec, oncall, rec.Notified["oncall"])
	if got := messages(m); !ok || got != "a disk of node a is full, job 4 failed" {
		t.Errorf("delivered: %s", got)
	}
	if want := "orders: error: a disk of node a is full (no room), 2026-12-20 12:00:00 UTC\norders: error: job 4 failed, 2026-12-20 12:00:00 UTC"; m.Text != want {
		t.Errorf("%s\nwant\n%s", m.Text, want)
	}
	rec = apply(t, rec, state.Command{Notified: &state.SetNotified{Receivers: map[string]state.DeliveryPosition{"oncall": after, "removed": after}}})
	if _, _, again := notify.Next(rec, oncall, rec.Notified["oncall"]); again || len(rec.Notified) != 1 {
		t.Errorf("delivered again; the positions are %v", rec.Notified)
	}
	everything := oncall
	everything.Events = []string{spec.NotifyAll}
	if m, _, _ := notify.Next(rec, everything, state.DeliveryPosition{}); len(m.Events) != 5 {
		t.Errorf("all events are %s", messages(m))
	}
}

// Events from before the block subscribed to them are not sent later, and do not count as undelivered.
func TestANewSubscriptionSkipsPastEvents(t *testing.T) {
	for _, rule := range []struct {
		name   string
		events []state.Event
		want   string
	}{
		{"no undelivered event", []state.Event{nodeGone, backupDone}, "revision 2 accepted"},
		{"an undelivered event", []state.Event{nodeGone, diskFull, backupDone}, "a disk of node a is full, job 5 done, revision 2 accepted"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			oncall := spec.NewNotify("oncall")
			rec := record(t, oncall)
			rec = withEvents(t, rec, rule.events...)
			c := *rec.Spec
			oncall.Events = []string{spec.NotifyAll}
			c.Notify = []spec.Notify{oncall}
			rec = apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{Base: rec.Revision, Spec: &c}})
			m, _, _ := notify.Next(rec, oncall, rec.Notified["oncall"])
			if got := messages(m); got != rule.want || m.Dropped != 0 {
				t.Errorf("delivered: %s, and %d dropped; want %s", got, m.Dropped, rule.want)
			}
		})
	}
}

func TestSwitchoversAreSentOnlyToSubscribers(t *testing.T) {
	for _, planned := range []bool{false, true} {
		for name, want := range map[string]bool{spec.NotifyFailover: !planned, spec.NotifySwitchover: planned} {
			e := state.Event{Kind: state.EventPrimary, Planned: planned}
			if got := e.Concerns(spec.Notify{Events: []string{name}}); got != want {
				t.Errorf("planned %t is for %s: %t", planned, name, got)
			}
		}
	}
}

// A receiver that was down for a long time gets the latest events, and an exact count of the others, including those
// that were dropped from the log.
func TestALongBacklogIsTruncated(t *testing.T) {
	oncall := spec.NewNotify("oncall")
	rec := record(t, oncall)
	for range 700 {
		rec = withEvents(t, rec, diskFull, nodeGone)
	}
	m, after, _ := notify.Next(rec, oncall, rec.Notified["oncall"])
	if len(m.Events) != 50 || m.Dropped != 650 || m.Events[49].Seq != rec.LastEvent-1 {
		t.Errorf("%d events, and %d dropped", len(m.Events), m.Dropped)
	}
	if first, _, _ := strings.Cut(m.Text, "\n"); !strings.HasPrefix(first, "orders: 650 events before this could not be delivered") {
		t.Error(first)
	}
	rec = apply(t, rec, state.Command{Notified: &state.SetNotified{Receivers: map[string]state.DeliveryPosition{"oncall": after}}})
	if want := (state.DeliveryPosition{Event: rec.LastEvent}); rec.Notified["oncall"] != want {
		t.Errorf("afterwards the position is %+v", rec.Notified["oncall"])
	}
}

func TestBodyFormats(t *testing.T) {
	oncall := spec.NewNotify("oncall")
	rec := withEvents(t, record(t, oncall), state.Event{Kind: state.EventArchive, Severity: state.Failure, Node: "a", Message: "<!channel> & more", Reason: "why"})
	m, _, _ := notify.Next(rec, oncall, rec.Notified["oncall"])
	for format, want := range map[string]string{
		spec.NotifySlack: `{"text":"orders: error: &lt;!channel&gt; &amp; more (why), 2026-12-20 12:00:00 UTC"}`,
		spec.NotifyAlertmanager: `[{"labels":{"alertname":"RamdEvent","cluster":"orders","event":"2","kind":"archive","node":"a","severity":"critical"},
			"annotations":{"summary":"<!channel> & more","description":"why"},"startsAt":"2026-12-20T12:00:00Z"}]`,
		spec.NotifyJSON: `{"format":1,"cluster":"orders","notify":"oncall","text":"orders: error: <!channel> & more (why), 2026-12-20 12:00:00 UTC",
			"events":[{"seq":2,"at":"2026-12-20T12:00:00Z","kind":"archive","severity":"error","node":"a","message":"<!channel> & more","reason":"why"}]}`,
	} {
		text, err := m.Body(format)
		if err != nil {
			t.Fatal(err)
		}
		var got, expected any
		if err := json.Unmarshal([]byte(want), &expected); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(text, &got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(expected, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", format, diff)
		}
	}
	for _, format := range []string{spec.NotifyJSON, spec.NotifySlack, spec.NotifyAlertmanager} {
		if text, err := notify.Test("orders", oncall, "ann").Body(format); err != nil || !strings.Contains(string(text), "this is a test by ann") {
			t.Errorf("%s: got body %s, error %v; want a test message by ann", format, text, err)
		}
	}
}

// Alertmanager deduplicates the alerts of all nodes, because their labels are identical.
func TestLeaderlessNodesSendTheSameAlert(t *testing.T) {
	rec := record(t, spec.NewNotify("oncall"))
	if _, ok := notify.Leaderless(rec, spec.Notify{Events: []string{spec.NotifyDisk}}, "a", noon); ok {
		t.Error("a receiver that has not subscribed is notified")
	}
	var labels []any
	for _, node := range []string{"a", "b"} {
		m, ok := notify.Leaderless(rec, spec.NewNotify("oncall"), node, noon)
		if !ok || m.From != node || !strings.HasPrefix(m.Text, "orders: error: node "+node+" has had no Raft leader for 10s") {
			t.Errorf("delivered: %+v", m)
		}
		text, err := m.Body(spec.NotifyAlertmanager)
		if err != nil {
			t.Fatal(err)
		}
		var alerts []map[string]any
		if err := json.Unmarshal(text, &alerts); err != nil || len(alerts) != 1 {
			t.Fatalf("got body %s, error %v; want one alert", text, err)
		}
		labels = append(labels, alerts[0]["labels"])
	}
	if diff := cmp.Diff(labels[0], labels[1]); diff != "" {
		t.Error(diff)
	}
	later, _ := notify.Leaderless(withEvents(t, rec, diskFull), spec.NewNotify("oncall"), "a", noon)
	if first, _ := notify.Leaderless(rec, spec.NewNotify("oncall"), "a", noon); first.ID == later.ID {
		t.Errorf("two outages have the ID %s", first.ID)
	}
}

func TestAnAlertIsResolvedWhenThereIsALeaderAgain(t *testing.T) {
	alerts := spec.NewNotify("alerts")
	alerts.Format = spec.NotifyAlertmanager
	before := record(t, alerts)
	after := withEvents(t, before, state.Event{Kind: state.EventLeader, Severity: state.Warning, Message: "there was no Raft leader"})
	begin, _ := notify.Leaderless(before, alerts, "a", noon)
	end, ok := notify.LeaderRestored(before, after, alerts, "a", noon.Add(time.Hour))
	if !ok || end.Resolves != begin.ID || end.ID == begin.ID {
		t.Errorf("the end is %+v", end)
	}
	want := `[{"labels":{"alertname":"RamdEvent","cluster":"orders","event":"` + begin.ID + `","kind":"leader","severity":"critical"},` +
		`"annotations":{"summary":"node a has a Raft leader again"},"endsAt":"2026-12-20T13:00:00Z"}]`
	if text, err := end.Body(alerts.Format); err != nil || string(text) != want {
		t.Errorf("%s, %v\nwant %s", text, err, want)
	}
	if _, ok := notify.LeaderRestored(before, after, spec.NewNotify("alerts"), "a", noon); ok {
		t.Error("a receiver that was removed from the spec is notified")
	}
}

func TestRetriesBackOff(t *testing.T) {
	var delays []string
	for _, failures := range []int{1, 2, 3, 7, 100000} {
		delays = append(delays, fmt.Sprint(notify.RetryDelay(failures)))
	}
	if got := strings.Join(delays, " "); got != "1s 2s 4s 1m0s 1m0s" {
		t.Error(got)
	}
}
