package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/backoff"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Message is what one receiver is told at once. Its JSON form is part of ram's interface: receivers rely on it.
type Message struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	// Notify is the name of the block in the spec.
	Notify string `json:"notify"`
	// Text says all of it in words.
	Text string `json:"text"`
	// Test is set if somebody tries whether messages arrive. There are no events then.
	Test bool `json:"test,omitempty"`
	// LeftOut is how many events before these were left out, because the receiver has taken none for long.
	LeftOut int           `json:"left_out,omitempty"`
	Events  []state.Event `json:"events"`
	// From and ID are set if a node tells on its own whether there is a Raft leader. Its event has no number then. Other nodes may send the
	// same with the same ID.
	From string `json:"from,omitempty"`
	ID   string `json:"id,omitempty"`
	// Ends is the ID of an earlier message if the node tells that it knows a leader again.
	Ends string `json:"ends,omitempty"`

	// Firing are the events of problems that last, and Resolved those of problems that were found to be over at
	// ResolvedAt. Only the Alertmanager format has them; see WithAlerts.
	Firing, Resolved []state.Event `json:"-"`
	ResolvedAt       time.Time     `json:"-"`
	// Statuses replace Events for a Git forge, oldest first.
	Statuses []CommitStatus `json:"-"`
}

const (
	// messageFormat is the Format of messages.
	messageFormat = 1
	// maxEvents is how many events a message has at most. The receiver gets the latest.
	maxEvents = 50
	// maxReason is how many characters of a reason the text has. PostgreSQL's messages can be long.
	maxReason = 300
)

// Next returns the next message for a receiver, which knows the events as far as told says, and what to record when it has taken the
// message (see state.SetNotified). It returns false if there is nothing to tell.
func Next(rec *state.Record, n spec.Notify, told state.Notified) (m Message, after state.Notified, ok bool) {
	from, _ := slices.BinarySearchFunc(rec.Events, told.Event+1, func(e state.Event, seq uint64) int { return int(int64(e.Seq) - int64(seq)) })
	var events []state.Event
	for _, e := range rec.Events[from:] {
		if e.Concerns(n) {
			events = append(events, e)
		}
	}
	if len(events) == 0 && told.LeftOut == 0 {
		return m, told, false
	}
	tooMany := max(0, len(events)-maxEvents)
	m = Message{Format: messageFormat, Cluster: rec.Cluster, Notify: n.Name, LeftOut: told.LeftOut + tooMany, Events: append([]state.Event{}, events[tooMany:]...)}
	m.Text = strings.Join(m.lines(), "\n")
	if n.SetsCommitStatus() && len(m.Events) > 0 {
		m.Statuses = commitStatuses(rec.Events, m.Events[0].Seq)
	}
	return m, state.Notified{Event: rec.LastEvent, LeftOut: told.LeftOut}, true
}

// WithAlerts returns a message that also repeats the alerts of open problems, and ends those of fired whose problem is
// over. Fired is the Firing of the last message that the receiver accepted. For other formats it returns m.
//
// Alertmanager resolves an alert that is not sent again within its resolve_timeout, so such a message is due every
// AlertInterval. See https://prometheus.io/docs/alerting/latest/alerts_api/.
func (m Message) WithAlerts(cluster string, n spec.Notify, open, fired []state.Event, now time.Time) Message {
	if n.Format != spec.NotifyAlertmanager {
		return m
	}
	m.Format, m.Cluster, m.Notify, m.ResolvedAt = messageFormat, cluster, n.Name, now.UTC()
	m.Firing = slices.DeleteFunc(slices.Clone(open), func(e state.Event) bool { return !e.Concerns(n) })
	m.Resolved = without(fired, m.Firing)
	return m
}

// without returns the events that are not among others.
func without(events, others []state.Event) []state.Event {
	return slices.DeleteFunc(slices.Clone(events), func(e state.Event) bool {
		return slices.ContainsFunc(others, func(other state.Event) bool { return other.Seq == e.Seq })
	})
}

// Ahead returns how far a receiver knows the events, if it has taken messages that are not in the record yet. These are in unsaved.
func Ahead(recorded, unsaved state.Notified) state.Notified {
	if unsaved.Event <= recorded.Event {
		return recorded
	}
	return state.Notified{Event: unsaved.Event, LeftOut: max(0, recorded.LeftOut-unsaved.LeftOut)}
}

// Test returns the message with which an operator tries a receiver.
func Test(cluster string, n spec.Notify, by string) Message {
	return Message{
		Format: messageFormat, Cluster: cluster, Notify: n.Name, Test: true, Events: []state.Event{},
		Text: fmt.Sprintf("%s: this is a test by %s. Nothing has happened.", cluster, by),
	}
}

func (m Message) lines() (lines []string) {
	if m.LeftOut > 0 {
		lines = append(lines, fmt.Sprintf("%s: %s", m.Cluster, m.leftOut()))
	}
	for _, e := range m.Events {
		line := m.Cluster + ": "
		if e.Severity != state.Info {
			line += string(e.Severity) + ": "
		}
		line += oneLine(e.Message)
		if e.Reason != "" {
			line += " (" + shorten(oneLine(e.Reason), maxReason) + ")"
		}
		lines = append(lines, line+", "+e.At.UTC().Format(time.DateTime)+" UTC")
	}
	return lines
}

func (m Message) leftOut() string {
	return fmt.Sprintf("%s before this could not be delivered; ramctrl events shows the latest 1000 events", state.Count(m.LeftOut, "event"))
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func shorten(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "..."
	}
	return text
}

// RetryDelay returns how long to wait after so many failures in a row.
func RetryDelay(failures int) time.Duration {
	return backoff.Delay(time.Second, time.Minute, failures-1)
}
