package notify

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// LeaderlessLimit is for how long a voter has known no Raft leader when it tells the receivers itself. An election takes a second or
// two, and a primary stops when it has been without a majority for failover.lease, which is 5 s by default.
const LeaderlessLimit = 10 * time.Second

// AlertInterval is the time between two messages to Alertmanager while a problem lasts. Alertmanager ends an alert that
// is not repeated, by default after five minutes.
const AlertInterval = time.Minute

// Leaderless returns what a voter tells a receiver that has known no Raft leader since a moment. Without a leader, there is no event in
// the record, and nobody else tells anything. It returns false if the receiver does not want to know.
//
// Every voter that still runs says so. Their messages have the same ID, because no event has been added to the record since.
func Leaderless(rec *state.Record, n spec.Notify, node string, since time.Time) (m Message, ok bool) {
	e := state.Event{
		At: since.UTC(), Kind: state.EventLeader, Severity: state.Failure, Node: node,
		Message: fmt.Sprintf("node %s has had no Raft leader for %s: there is no quorum, or this node is cut off", node, LeaderlessLimit),
		Reason:  "without a quorum, writes stop and no failover is possible until a majority of the voters is running and connected",
	}
	return alone(rec, n, e, leaderlessID(rec)), e.Concerns(n)
}

// LeaderKnown returns what a voter tells a receiver of Leaderless when it knows a Raft leader again since a moment. The record before is
// that with which Leaderless was called.
//
// It returns false if the receiver is not in the spec any more, or hears it from the leader: after the loss of a majority, the next
// leader adds an event about that time. Only Alertmanager is always told, because this ends the alert.
func LeaderKnown(before, rec *state.Record, n spec.Notify, node string, since time.Time) (m Message, ok bool) {
	if rec.Spec == nil || !slices.ContainsFunc(rec.Spec.Notify, func(other spec.Notify) bool { return reflect.DeepEqual(n, other) }) {
		return m, false
	}
	leaderTells := slices.ContainsFunc(rec.Events, func(e state.Event) bool { return e.Kind == state.EventLeader && e.Seq > before.LastEvent })
	if leaderTells && n.Format != spec.NotifyAlertmanager {
		return m, false
	}
	e := state.Event{
		At: since.UTC(), Kind: state.EventLeader, Severity: state.Info, Node: node,
		Message: fmt.Sprintf("node %s has a Raft leader again", node),
	}
	m = alone(rec, n, e, leaderlessID(before)+"-ended")
	m.Ends = leaderlessID(before)
	return m, true
}

func leaderlessID(rec *state.Record) string {
	return fmt.Sprintf("%s-leaderless-after-%d", rec.Cluster, rec.LastEvent)
}

// alone returns a message of a node that does not lead.
func alone(rec *state.Record, n spec.Notify, e state.Event, id string) Message {
	m := Message{Format: messageFormat, Cluster: rec.Cluster, Notify: n.Name, Events: []state.Event{e}, From: e.Node, ID: id}
	m.Text = strings.Join(m.lines(), "\n")
	return m
}
