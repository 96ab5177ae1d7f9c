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

// LeaderlessLimit is how long a voter waits without a Raft leader before it notifies the receivers itself. An election
// takes a second or two, and a primary may stop after failover.lease (5 s by default) without a majority.
const LeaderlessLimit = 10 * time.Second

// AlertInterval is the time between messages to Alertmanager while a problem is open. Alertmanager resolves an alert
// that is not repeated, by default after five minutes.
const AlertInterval = time.Minute

// Leaderless returns the message sent by a voter that has had no Raft leader since the given time. Without a leader, no
// events are logged and no other notifications are sent. Leaderless returns false if the receiver does not subscribe to
// the event.
//
// Every running voter sends this message. All of them use the same ID, because the ID derives from the last logged
// event.
func Leaderless(rec *state.Record, n spec.Notify, node string, since time.Time) (m Message, ok bool) {
	e := state.Event{
		At: since.UTC(), Kind: state.EventLeader, Severity: state.Failure, Node: node,
		Message: fmt.Sprintf("node %s has had no Raft leader for %s: there is no quorum, or this node is cut off", node, LeaderlessLimit),
		Reason:  "without a quorum, writes may stop and no failover is possible until a majority of the voters is running and connected",
	}
	return nodeMessage(rec, n, e, leaderlessID(rec)), e.Concerns(n)
}

// LeaderRestored returns the follow-up to Leaderless, for a voter that has had a Raft leader again since the given time.
// The argument before is the cluster state that was passed to Leaderless.
//
// It returns false if the receiver is no longer in the spec, or will be notified by the leader: after the loss of a
// majority, the next leader logs an event about the outage. Alertmanager always receives the message, which resolves
// its alert.
func LeaderRestored(before, rec *state.Record, n spec.Notify, node string, since time.Time) (m Message, ok bool) {
	if rec.Spec == nil || !slices.ContainsFunc(rec.Spec.Notify, func(other spec.Notify) bool { return reflect.DeepEqual(n, other) }) {
		return m, false
	}
	leaderNotifies := slices.ContainsFunc(rec.Events, func(e state.Event) bool {
		return e.Kind == state.EventLeader && e.Seq > before.LastEvent
	})
	if leaderNotifies && n.Format != spec.NotifyAlertmanager {
		return m, false
	}
	e := state.Event{
		At: since.UTC(), Kind: state.EventLeader, Severity: state.Info, Node: node,
		Message: fmt.Sprintf("node %s has a Raft leader again", node),
	}
	m = nodeMessage(rec, n, e, leaderlessID(before)+"-ended")
	m.Resolves = leaderlessID(before)
	return m, true
}

func leaderlessID(rec *state.Record) string {
	return fmt.Sprintf("%s-leaderless-after-%d", rec.Cluster, rec.LastEvent)
}

// nodeMessage returns a message sent by a node that is not the leader.
func nodeMessage(rec *state.Record, n spec.Notify, e state.Event, id string) Message {
	m := Message{Format: messageFormat, Cluster: rec.Cluster, Notify: n.Name, Events: []state.Event{e}, From: e.Node, ID: id}
	m.Text = strings.Join(m.lines(), "\n")
	return m
}
