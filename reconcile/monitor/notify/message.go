package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Message is one notification to one receiver. Its JSON form is part of ram's public interface.
type Message struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	// Notify is the name of the block in the spec.
	Notify string `json:"notify"`
	// Text is the human-readable form of the message.
	Text string `json:"text"`
	// Test is set for a test message, which has no events.
	Test bool `json:"test,omitempty"`
	// Dropped is the number of earlier events that were dropped because too many were undelivered.
	Dropped int           `json:"dropped,omitempty"`
	Events  []state.Event `json:"events"`
	// From and ID are set if a node itself reports the loss or return of a Raft leader. The event then has no sequence
	// number. Other nodes may send duplicates with the same ID.
	From string `json:"from,omitempty"`
	ID   string `json:"id,omitempty"`
	// Resolves is the ID of the earlier message that this one resolves, when the node has a leader again.
	Resolves string `json:"resolves,omitempty"`

	// Firing lists the events of open problems, and Resolved those of problems that were found resolved at ResolvedAt.
	// Only the Alertmanager format uses them; see WithAlerts.
	Firing, Resolved []state.Event `json:"-"`
	ResolvedAt       time.Time     `json:"-"`
	// Statuses replace Events for a Git forge, oldest first.
	Statuses []CommitStatus `json:"-"`
}

const (
	// messageFormat is the Format of messages.
	messageFormat = 1
	// maxEvents limits the events in a message. The latest ones are kept.
	maxEvents = 50
	// maxReason limits the characters of each reason in Text. PostgreSQL's messages can be long.
	maxReason = 300
)

// Next returns the next message for a receiver at the given delivery position, and the position to record once the
// receiver has accepted it (see state.SetNotified). It returns false if there is nothing to deliver.
func Next(rec *state.Record, n spec.Notify, position state.DeliveryPosition) (m Message, after state.DeliveryPosition, ok bool) {
	from, _ := slices.BinarySearchFunc(rec.Events, position.Event+1, func(e state.Event, seq uint64) int {
		return cmp.Compare(e.Seq, seq)
	})
	var events []state.Event
	for _, e := range rec.Events[from:] {
		if e.Concerns(n) {
			events = append(events, e)
		}
	}
	// Dropped counts the events for this receiver that left the log before their delivery. That alone needs a message.
	if len(events) == 0 && position.Dropped == 0 {
		return m, position, false
	}
	tooMany := max(0, len(events)-maxEvents)
	m = Message{
		Format: messageFormat, Cluster: rec.Cluster, Notify: n.Name, Dropped: position.Dropped + tooMany,
		Events: append([]state.Event{}, events[tooMany:]...),
	}
	m.Text = strings.Join(m.lines(), "\n")
	if n.SetsCommitStatus() && len(m.Events) > 0 {
		m.Statuses = commitStatuses(rec.Events, m.Events[0].Seq)
	}
	// In the returned position, Dropped is the number that this message has reported, and that is to be subtracted.
	return m, state.DeliveryPosition{Event: rec.LastEvent, Dropped: position.Dropped}, true
}

// WithAlerts returns a message that also repeats the alerts of open problems, and resolves the alerts in fired whose
// problems are no longer open. The argument fired is the Firing field of the last message that the receiver accepted.
// For formats other than Alertmanager, WithAlerts returns m unchanged.
//
// Alertmanager resolves an alert that is not sent again within its resolve_timeout, so such a message is due every
// AlertInterval. See https://prometheus.io/docs/alerting/latest/alerts_api/.
func (m Message) WithAlerts(cluster string, n spec.Notify, open, fired []state.Event, now time.Time) Message {
	if n.Format != spec.NotifyAlertmanager {
		return m
	}
	m.Format = messageFormat
	m.Cluster = cluster
	m.Notify = n.Name
	m.ResolvedAt = now.UTC()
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

// EffectivePosition returns a receiver's delivery position, given the recorded position and the deliveries that have not
// been recorded yet.
func EffectivePosition(recorded, unsaved state.DeliveryPosition) state.DeliveryPosition {
	if unsaved.Event <= recorded.Event {
		return recorded
	}
	return state.DeliveryPosition{Event: unsaved.Event, Dropped: max(0, recorded.Dropped-unsaved.Dropped)}
}

// Test returns the message with which an operator tests a receiver.
func Test(cluster string, n spec.Notify, by string) Message {
	return Message{
		Format: messageFormat, Cluster: cluster, Notify: n.Name, Test: true, Events: []state.Event{},
		Text: fmt.Sprintf("%s: this is a test by %s. Nothing has happened.", cluster, by),
	}
}

func (m Message) lines() (lines []string) {
	if m.Dropped > 0 {
		lines = append(lines, fmt.Sprintf("%s: %s", m.Cluster, m.describeDropped()))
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

func (m Message) describeDropped() string {
	return fmt.Sprintf("%s before this could not be delivered; ramctrl events shows the latest 1000 events",
		state.Count(m.Dropped, "event"))
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func shorten(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "..."
	}
	return text
}

// RetryDelay returns the backoff after the given number of consecutive failures, from one second up to one minute.
func RetryDelay(failures int) time.Duration {
	return backoff.Delay(time.Second, time.Minute, failures-1)
}
