package status

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// EventsOf returns the events for the single occurrences that an observation shows, such as the start of a server.
// Package health has those for problems. EventsOf compares the observation with the stored events, so a new leader
// reports what occurred while there was no leader, and nothing is reported twice.
func EventsOf(rec *state.Record, obs state.Observed) []state.Event {
	return slices.Concat(serverChanges(rec, obs), filesKept(rec, obs), sessionsTerminated(rec, obs), acceptsWrites(rec, obs))
}

// serverChanges returns an event for each server that has begun or ceased to run.
func serverChanges(rec *state.Record, obs state.Observed) (events []state.Event) {
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		view := obs.Nodes[name]
		now := view.Report.Server.State
		if !view.Reachable || now == "" || view.Running() == wasRunning(rec, name) {
			continue
		}
		e := state.Event{
			Kind: state.EventNode, Topic: state.TopicServer, Severity: state.Info, Node: name, Subject: string(now),
			Message: fmt.Sprintf("PostgreSQL on node %s is %s", name, now),
		}
		if now == pg.ServerUnknown {
			e.Message = "PostgreSQL on node " + name + " is in an unknown state"
		}
		events = append(events, e)
	}
	return events
}

// wasRunning reports whether the stored events show a node's server as running.
func wasRunning(rec *state.Record, node string) bool {
	last, found := rec.LastEventOf(func(e state.Event) bool { return e.Topic == state.TopicServer && e.Node == node })
	if found {
		return last.Subject == string(pg.ServerRunning)
	}
	// The server of a new node has not run yet. The events of an older one may have been dropped.
	hasAllEvents := len(rec.Events) == 0 || rec.Events[0].Seq == 1 || rec.Members[node].JoinedAt.After(rec.Events[0].At)
	return !hasAllEvents
}

// leaderlessLimit is the shortest period without a Raft leader that causes an event. An election takes a second or two.
const leaderlessLimit = 10 * time.Second

// Leaderless returns an event if a long period without a Raft leader preceded the current leader, unless that event has
// already been logged. sinceElection is the time since the current leader was elected. A leader needs a majority of the
// voters, so the cluster had no leader during a period in which a majority of the voters observed no leader.
func Leaderless(rec *state.Record, obs state.Observed, sinceElection time.Duration) []state.Event {
	voters := 0
	known := 0                            // the voters that remember a previous leader
	since := time.Duration(math.MaxInt64) // the time since any of them last had that leader
	for _, m := range obs.Raft {
		if !m.Voter {
			continue
		}
		voters++
		if v := obs.Nodes[m.Name]; v.Reported && v.Report.SincePreviousLeader > 0 {
			known++
			since = min(since, v.Report.SincePreviousLeader+v.SinceReport)
		}
	}
	// The reports disregard a brief leadership, in which the first part of the period may have been logged.
	if last, found := rec.LastEventOf(func(e state.Event) bool { return e.Kind == state.EventLeader }); found {
		since = min(since, obs.Now.Sub(last.At))
	}
	if known <= voters/2 || since-sinceElection < leaderlessLimit {
		return nil
	}
	from, to := obs.Now.Add(-since), obs.Now.Add(-sinceElection)
	return []state.Event{{
		Kind: state.EventLeader, Severity: state.Warning,
		Message: fmt.Sprintf("there was no Raft leader from %s to %s (%s)", from.UTC().Format(time.RFC3339),
			to.UTC().Format(time.RFC3339), spec.Duration((since - sinceElection).Round(time.Second))),
		Reason: "no majority of the voters was running and connected, so the cluster could neither fail over nor change",
	}}
}

// filesKept returns an event for each unreported set of files that a node has moved aside since the oldest stored
// event.
func filesKept(rec *state.Record, obs state.Observed) []state.Event {
	var events []state.Event
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		for _, k := range obs.Nodes[name].Report.Kept {
			e := state.Event{
				Kind: state.EventNode, Severity: state.Info, Node: name, Subject: k.Path,
				Message: "node " + name + " has moved aside " + k.Path, Reason: k.Reason,
			}
			if k.WAL != nil {
				e.Severity, e.Reason = state.Warning, fmt.Sprintf("%s: %s", k.Reason, k.WAL)
			}
			reported := slices.ContainsFunc(rec.Events, func(old state.Event) bool {
				return old.Node == name && old.Subject == k.Path
			})
			sinceOldestEvent := len(rec.Events) > 0 && k.At.After(rec.Events[0].At)
			// ram deletes temporary files by itself. For older files, the event may have been logged and dropped since.
			if !k.Temporary && !reported && sinceOldestEvent {
				events = append(events, e)
			}
		}
	}
	return events
}

// acceptsWrites returns an event when the primary is first observed to accept writes, which is some time after it was
// chosen.
func acceptsWrites(rec *state.Record, obs state.Observed) []state.Event {
	v := obs.Nodes[rec.Primary]
	// A report that predates the current assignment may describe an earlier time as the primary.
	if !v.Running() || v.Report.Server.Recovery || v.Freshness(rec.Assignments[rec.Primary]) != state.Current {
		return nil
	}
	// The event is due if none has been logged since the latest choice of a primary (EventPrimary).
	for _, e := range slices.Backward(rec.Events) {
		switch {
		case e.Topic == state.TopicWritable && e.Node == rec.Primary:
			return nil
		case e.Kind == state.EventPrimary:
			return []state.Event{{
				Kind: state.EventNode, Topic: state.TopicWritable, Severity: state.Info, Node: rec.Primary,
				Message: "node " + rec.Primary + " accepts writes",
				Reason:  fmt.Sprintf("it is the primary of term %d, on timeline %d", rec.Term, v.Report.Server.Timeline),
			}}
		}
	}
	return nil
}

// sessionsTerminated returns an event for each terminated session that has none yet.
func sessionsTerminated(rec *state.Record, obs state.Observed) (events []state.Event) {
	for _, node := range slices.Sorted(maps.Keys(obs.Nodes)) {
		view := obs.Nodes[node]
		for _, s := range view.Report.Terminated {
			e := terminationEvent(node, s)
			_, reported := rec.LastEventOf(func(old state.Event) bool { return old.Node == node && old.Subject == e.Subject })
			if view.Reachable && !reported {
				events = append(events, e)
			}
		}
	}
	return events
}

func terminationEvent(node string, s state.TerminatedSession) state.Event {
	action, reason := health.DescribeTermination(s)
	return state.Event{
		Kind: state.EventDisk, Severity: state.Warning, Node: node, Message: "node " + node + " " + action, Reason: reason,
		Subject: fmt.Sprintf("process %d at %s", s.PID, s.At.UTC().Format(time.RFC3339)),
	}
}
