package state

import (
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/spec"
)

// EventKind is the category of an event.
type EventKind string

const (
	EventBootstrap EventKind = "bootstrap"
	EventSpec      EventKind = "spec"
	EventSpecFile  EventKind = "watch"
	EventSource    EventKind = "source"
	EventRun       EventKind = "run"
	EventStep      EventKind = "step"
	EventPrimary   EventKind = "grant"
	EventSync      EventKind = "sync"
	EventScheduled EventKind = "planned"
	EventMember    EventKind = "member"
	EventNode      EventKind = "node"
	EventDrift     EventKind = "drift"
	EventPause     EventKind = "pause"
	EventFailover  EventKind = "failover"
	EventJob       EventKind = "job"
	EventRestore   EventKind = "restore"
	EventArchive   EventKind = "archive"
	EventDisk      EventKind = "disk"
	EventHealth    EventKind = "health"
	EventSecrets   EventKind = "secrets"
	EventOperation EventKind = "operation"
	EventEndpoint  EventKind = "endpoint"
	EventLeader    EventKind = "leader"
	EventSlot      EventKind = "slot"
)

// Topic is the stable code of a state whose changes are reported by events. It is a ConditionCode, or one of the
// constants below.
type Topic string

// The topics that are not conditions. Their events have the severity Info.
const (
	TopicServer   Topic = "server"   // PostgreSQL has started or stopped
	TopicWritable Topic = "writable" // a new primary accepts writes
)

// IsCondition reports whether the events with this topic are the start and the end of a condition.
func (t Topic) IsCondition() bool { return t != "" && t != TopicServer && t != TopicWritable }

// Event is an entry in the cluster's event log. Message and Reason are for people; code must use the other fields.
type Event struct {
	Seq      uint64    `json:"seq"`
	At       time.Time `json:"at"`
	Kind     EventKind `json:"kind"`
	Severity Severity  `json:"severity"`
	Node     string    `json:"node,omitempty"`
	Run      uint64    `json:"run,omitempty"`
	Message  string    `json:"message"`
	Reason   string    `json:"reason,omitempty"`
	// Topic is the code of a condition, "server" or "writable". The event that ends a condition has the severity
	// "info". It is empty if the event reports a single occurrence.
	Topic Topic `json:"topic,omitempty"`
	// Subject is that of the condition, the ID of the job that has ended, the path of the files that the node has moved
	// aside, the session that it has terminated, or the state of its server.
	Subject string `json:"subject,omitempty"`
	// Planned is set if a change of primary is intentional rather than caused by a failure.
	Planned bool `json:"planned,omitempty"`
	// Commit is the ID of the Git commit whose CommitState the event reports.
	Commit      string      `json:"commit,omitempty"`
	CommitState CommitState `json:"commit_state,omitempty"`
}

// Severity is how urgent an event is.
type Severity string

const (
	Info    Severity = "info"
	Warning Severity = "warning"
	Failure Severity = "error"
)

// addEvent numbers an event and appends it to the log.
func (r *Record) addEvent(at time.Time, e Event) {
	r.LastEvent++
	e.Seq, e.At = r.LastEvent, at
	if e.Run == 0 && r.Run != nil {
		e.Run = r.Run.ID
	}
	if len(r.Events) == maxEvents {
		r.countDropped(r.Events[0])
	}
	r.Events = appendBounded(r.Events, maxEvents, e)
}

// LastEventOf returns the latest stored event that matches.
func (r *Record) LastEventOf(match func(Event) bool) (Event, bool) { return findLast(r.Events, match) }

// Concerns reports whether a notify block subscribes to the event.
func (e Event) Concerns(n spec.Notify) bool {
	if n.SetsCommitStatus() {
		// A Git forge receives only the states of commits.
		return e.CommitState != ""
	}
	if e.Topic.IsCondition() && slices.Contains(n.Events, spec.NotifyHealth) {
		return true
	}
	return slices.Contains(n.Events, spec.NotifyAll) || slices.Contains(n.Events, e.notifyName())
}

// notifyName returns the name by which a notify block subscribes to the event; empty if only spec.NotifyAll matches.
func (e Event) notifyName() string {
	switch e.Kind {
	case EventFailover, EventPrimary:
		if e.Planned {
			return spec.NotifySwitchover
		}
		return spec.NotifyFailover
	case EventScheduled:
		return spec.NotifySwitchover
	case EventLeader:
		return spec.NotifyQuorum
	case EventNode:
		return spec.NotifyNode
	case EventArchive:
		return spec.NotifyArchive
	case EventDisk:
		return spec.NotifyDisk
	case EventHealth:
		return spec.NotifyHealth
	case EventSource:
		return spec.NotifySource
	case EventSync:
		// An ordinary change of the sync set is not a problem; only the start or end of a condition is.
		if e.Topic.IsCondition() {
			return spec.NotifySync
		}
	case EventEndpoint:
		// A move of the endpoint has a higher severity only if its previous node has failed.
		if e.Severity != Info {
			return spec.NotifyNode
		}
	case EventJob:
		// The remarks of a job that has succeeded or was canceled are for its author.
		if e.Severity == Failure || e.Topic.IsCondition() {
			return spec.NotifyBackup
		}
	}
	return ""
}

// DeliveryPosition is the delivery position of one receiver.
type DeliveryPosition struct {
	// Event is the number of the last event that was delivered, or that the receiver does not subscribe to.
	Event uint64 `json:"event"`
	// Dropped counts the later events for the receiver that were dropped from the log before delivery.
	Dropped int `json:"dropped,omitempty"`
}

// SetNotified records delivered events, by the name of the notify block.
type SetNotified struct {
	Receivers map[string]DeliveryPosition `json:"receivers"`
}

// setNotified advances the delivery positions. It ignores removed notify blocks, and positions that do not advance. The
// command's Dropped counts the dropped events that the receiver has been notified of, and is therefore subtracted.
func (r *Record) setNotified(cmd SetNotified) {
	r.Notified = maps.Clone(r.Notified)
	for name, position := range cmd.Receivers {
		if before, known := r.Notified[name]; known && position.Event > before.Event {
			r.Notified[name] = DeliveryPosition{Event: position.Event, Dropped: max(0, before.Dropped-position.Dropped)}
		}
	}
}

// skipUnsubscribed advances the delivery position of each notify block to just before the block's next undelivered
// event. This keeps a block from receiving old events when the next spec subscribes it to more kinds.
func (r *Record) skipUnsubscribed() {
	if r.Spec == nil {
		return
	}
	for _, n := range r.Spec.Notify {
		position, known := r.Notified[n.Name]
		if !known || position.Dropped > 0 {
			// A block with dropped events keeps its position, because a new position would reset their count.
			continue
		}
		last := r.LastEvent
		if next := slices.IndexFunc(r.Events, func(e Event) bool { return e.Seq > position.Event && e.Concerns(n) }); next >= 0 {
			last = r.Events[next].Seq - 1
		}
		if last > position.Event {
			r.Notified = withEntry(r.Notified, n.Name, DeliveryPosition{Event: last})
		}
	}
}

// beginNotified starts new notify blocks at the next event, and drops the positions of removed blocks.
func (r *Record) beginNotified() {
	var next map[string]DeliveryPosition
	for _, n := range r.Spec.Notify {
		position, known := r.Notified[n.Name]
		if !known {
			position.Event = r.LastEvent
		}
		next = withEntry(next, n.Name, position)
	}
	r.Notified = next
}

// countDropped increments DeliveryPosition.Dropped of each subscriber that has not received e, which is about to be
// dropped from the log.
func (r *Record) countDropped(e Event) {
	if r.Spec == nil {
		return
	}
	for _, n := range r.Spec.Notify {
		if position, known := r.Notified[n.Name]; known && position.Event < e.Seq && e.Concerns(n) {
			position.Dropped++
			r.Notified = withEntry(r.Notified, n.Name, position)
		}
	}
}
