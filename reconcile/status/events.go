package status

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// EventsOf returns the events caused by an observation: a node becomes unreachable or reachable, a server stops or
// starts, a problem appears or is resolved, or a manual change is found. It compares the observation with the latest
// stored events, so a new leader reports changes that occurred while there was no leader, and nothing is reported
// twice.
func EventsOf(rec *state.Record, obs state.Observed) []state.Event {
	var events []state.Event
	reported, delays := latestByTopic(rec.Events), backups.Delays(rec, obs)
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		for _, e := range findingsOf(name, rec, obs, delays) {
			last, known := reported[topicOf{name, e.Topic}]
			if known && isChange(last, e) || !known && isInitialChange(rec, e) {
				events = append(events, e)
			}
		}
	}
	return slices.Concat(events, filesKept(rec, obs), sessionsTerminated(rec, obs), acceptsWrites(rec, obs))
}

// leaderlessLimit is the shortest period without a Raft leader that causes an event. An election takes a second or two.
const leaderlessLimit = 10 * time.Second

// Leaderless returns an event if a long period without a Raft leader preceded the current leader, unless that event has
// already been logged. sinceElection is the time since the current leader was elected. A leader needs a majority of the
// voters, so the cluster had no leader during a period in which a majority of the voters observed no leader.
func Leaderless(rec *state.Record, obs state.Observed, sinceElection time.Duration) []state.Event {
	voters, known, since := 0, 0, time.Duration(math.MaxInt64)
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
	if known <= voters/2 || since-sinceElection < leaderlessLimit {
		return nil
	}
	from, to := obs.Now.Add(-since), obs.Now.Add(-sinceElection)
	if slices.ContainsFunc(rec.Events, func(e state.Event) bool { return e.Kind == state.EventLeader && e.At.After(from) }) {
		return nil
	}
	return []state.Event{{
		Kind: state.EventLeader, Severity: state.Warning,
		Message: fmt.Sprintf("there was no Raft leader from %s to %s (%s)", from.UTC().Format(time.RFC3339),
			to.UTC().Format(time.RFC3339), spec.Duration((since - sinceElection).Round(time.Second))),
		Reason: "no majority of the voters was running and connected, so the cluster could neither fail over nor change",
	}}
}

// writesWaitLimit is how long commits must be blocked on standbys to cause an event. It is longer than the restart of a
// standby.
const writesWaitLimit = 5 * time.Second

// WritesWait reports whether commits wait because too few standbys replicate.
func WritesWait(rec *state.Record, obs state.Observed) bool {
	return blockedWritesReason(rec, obs) != ""
}

// WaitingWrites returns an event when commits have been blocked for writesWaitLimit because too few standbys replicate,
// and another when they are unblocked. The argument waited is how long this leader has observed them blocked. An event
// that is already logged is not repeated, even by another leader.
func WaitingWrites(rec *state.Record, obs state.Observed, waited time.Duration) []state.Event {
	reason, reported := blockedWritesReason(rec, obs), writesWaitReported(rec)
	switch {
	case reason != "" && !reported && waited >= writesWaitLimit:
		e := state.Event{
			Kind: state.EventSync, Topic: state.TopicSyncQuorum, Severity: state.Failure, Message: writesWaitPrefix + reason,
			Reason: "commits block until enough standbys replicate: start the others",
		}
		if stopped := replicationStopped(rec); stopped != "" {
			e.Reason += "; an operator " + stopped
		}
		return []state.Event{e}
	case reason != "" || !reported || !obs.Nodes[rec.Primary].Running() || !rec.Sync.Settled():
		return nil
	}
	e := state.Event{
		Kind: state.EventSync, Topic: state.TopicSyncQuorum, Severity: state.Info,
		Message: "writes no longer wait", Reason: state.EnoughStandbys,
	}
	if k := rec.Sync.Current.K; k == 0 || syncQuorumReduced(rec) != "" {
		e.Severity, e.Reason = state.Warning, fmt.Sprintf("commits need %s now", state.Count(k, "standby"))
	}
	return []state.Event{e}
}

// writesWaitReported reports whether the latest event about synchronous replication reports blocked writes. No other
// event of that kind has the severity Failure.
func writesWaitReported(rec *state.Record) bool { return lastSyncReport(rec).Severity == state.Failure }

// lastSyncReport returns the latest event that begins or ends a problem of synchronous replication, or the zero Event.
func lastSyncReport(rec *state.Record) state.Event {
	last, _ := rec.LastEventOf(func(e state.Event) bool { return e.Topic == state.TopicSyncQuorum })
	return last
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
			if !k.Temporary && !reported && len(rec.Events) > 0 && k.At.After(rec.Events[0].At) {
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
	if !v.Running() || v.Report.Server.Recovery || v.Freshness(rec.Assignments[rec.Primary]) != state.Current {
		return nil
	}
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

// topicOf is a topic of one node.
type topicOf struct {
	node  string
	topic state.Topic
}

// latestByTopic returns the latest event about each topic.
func latestByTopic(events []state.Event) map[topicOf]state.Event {
	latest := map[topicOf]state.Event{}
	for _, e := range events {
		if e.Node != "" && e.Topic != "" {
			latest[topicOf{e.Node, e.Topic}] = e
		}
	}
	return latest
}

// isChange reports whether an event differs significantly from the last one on the same topic. A server that is first
// stopping and then stopped is reported once.
func isChange(last, now state.Event) bool {
	healthy := now.Severity == state.Info
	if last.Severity == state.Warning && now.Severity == state.Failure {
		return true // for example, the disk was filling up and is full now
	}
	return (last.Severity == state.Info) != healthy || !healthy && last.Reason != now.Reason && hasReasons(now.Topic)
}

// hasReasons reports whether a new reason for the same kind of problem causes a new event.
func hasReasons(t state.Topic) bool {
	switch t {
	case state.TopicAgent, state.TopicSettings, state.TopicSpecFile, state.TopicDrift, state.TopicKeptDrift,
		state.TopicCrash, state.TopicWarnings:
		return true
	}
	return false
}

// isInitialChange reports whether a finding causes an event when no event on its topic is stored. A new node is assumed
// to be healthy, with its server not yet running. If the node joined before the oldest stored event, its own events may
// have been dropped, so its server is assumed to have been running.
func isInitialChange(rec *state.Record, e state.Event) bool {
	healthy := e.Severity == state.Info
	if e.Topic != state.TopicServer {
		return !healthy
	}
	complete := len(rec.Events) == 0 || rec.Events[0].Seq == 1 || rec.Members[e.Node].JoinedAt.After(rec.Events[0].At)
	return healthy == complete
}

// findings collects the observed state of one node, as one event per topic. Topics whose state is unknown are omitted.
type findings struct {
	node string
	list []state.Event
}

func (f *findings) add(t state.Topic, kind state.EventKind, severity state.Severity, message, reason string) {
	e := state.Event{Kind: kind, Topic: t, Severity: severity, Node: f.node, Message: message, Reason: reason}
	f.list = append(f.list, e)
}

// findingsOf returns the findings about a node. Only its reachability is known if it is unreachable.
func findingsOf(name string, rec *state.Record, obs state.Observed, delays []backups.Delay) []state.Event {
	f, v := findings{node: name}, obs.Nodes[name]
	switch {
	case v.Reachable:
		f.add(state.TopicRamd, state.EventNode, state.Info, "node "+name+" responds again", "")
		f.addServer(v.Report.Server)
		f.addAgent(v.Report)
		f.addFiles(v.Report)
		f.addWALRetention(rec, obs)
		f.addBackupDelay(delays)
		f.addRebuild(rec, v.Report)
		f.addWarnings(v.Report)
		f.addKeptDrift(rec, v)
		f.addConditions(rec.Spec, v.Report)
	case v.Reported || v.SinceReport >= state.FirstReportLimit:
		f.add(state.TopicRamd, state.EventNode, state.Warning, "node "+name+" does not respond",
			fmt.Sprintf("the Raft leader has had no report from its ramd for %s: check the host and ramd",
				spec.Duration(v.SinceReport.Round(time.Second))))
	}
	return f.list
}

func (f *findings) addServer(s pg.Server) {
	server := "PostgreSQL on node " + f.node
	switch s.State {
	case "": // a witness, or not observed yet
	case pg.ServerRunning:
		f.add(state.TopicServer, state.EventNode, state.Info, server+" is running", "")
	case pg.ServerUnknown:
		f.add(state.TopicServer, state.EventNode, state.Warning, server+" is in an unknown state", "")
	default:
		f.add(state.TopicServer, state.EventNode, state.Warning, server+" is "+string(s.State), "")
	}
	if s.Crashes > 0 {
		f.add(state.TopicCrash, state.EventNode, state.Warning, "node "+f.node+" had a crash of a PostgreSQL process",
			fmt.Sprintf("PostgreSQL terminated all sessions and began crash recovery (crash %d in a row); "+
				"its log has the cause", s.Crashes))
	} else if s.State == pg.ServerRunning {
		f.add(state.TopicCrash, state.EventNode, state.Info, "node "+f.node+" has had no further crash", "")
	}
}

// addAgent adds the problems that keep the agent from applying its assignment.
func (f *findings) addAgent(r state.Report) {
	node := "node " + f.node
	settled := r.Settled() // until then, a resolved problem may recur
	if p := r.Problem; p != nil && p.Text != "" {
		severity := state.Failure
		if p.Attempts == 1 && !p.Impossible {
			severity = state.Warning // the server may have changed since it was observed, and a retry follows
		}
		f.add(state.TopicAgent, state.EventNode, severity, node+" is stuck", p.Text)
	} else if settled {
		f.add(state.TopicAgent, state.EventNode, state.Info, node+" is no longer stuck", "")
	}
	if rejected := cmp.Or(r.Rejected, r.RejectedReload); rejected != nil {
		f.add(state.TopicSettings, state.EventNode, state.Failure, node+" keeps the settings that last worked",
			rejected.Reason)
	} else if settled {
		f.add(state.TopicSettings, state.EventNode, state.Info, node+" has its assigned settings again", "")
	}
	if r.ManualPromotion != nil {
		f.add(state.TopicManualPromotion, state.EventNode, state.Failure, node+" was promoted manually",
			"the primary lacks the writes made on it since: "+r.ManualPromotion.String())
	} else if settled {
		f.add(state.TopicManualPromotion, state.EventNode, state.Info, node+" no longer has diverged writes", "")
	}
}

// addFiles adds the state of the watched spec file, the configuration files and the disks.
func (f *findings) addFiles(r state.Report) {
	node := "node " + f.node
	if file := "the watched spec file on " + node; r.SpecFileProblem != "" {
		f.add(state.TopicSpecFile, state.EventSpecFile, state.Warning, file+" is not applied", r.SpecFileProblem)
	} else {
		f.add(state.TopicSpecFile, state.EventSpecFile, state.Info, file+" no longer has a problem", "")
	}
	if len(r.Drift) > 0 {
		f.add(state.TopicDrift, state.EventDrift, state.Warning, node+" was changed manually",
			state.DescribeDrift(r.Drift))
	} else if r.Settled() && r.Server.State == pg.ServerRunning {
		f.add(state.TopicDrift, state.EventDrift, state.Info, "the manual changes on "+node+" were reverted", "")
	}
	switch severity, reason := diskFinding(r); severity {
	case state.Failure:
		f.add(state.TopicDisk, state.EventDisk, severity, "a disk of "+node+" is full", reason)
	case state.Warning:
		f.add(state.TopicDisk, state.EventDisk, severity, "a disk of "+node+" is filling up", reason)
	case state.Info:
		f.add(state.TopicDisk, state.EventDisk, severity, "the disks of "+node+" have enough free space again", "")
	}
}

func (f *findings) addWarnings(r state.Report) {
	node := "node " + f.node
	if len(r.Warnings) > 0 {
		f.add(state.TopicWarnings, state.EventNode, state.Warning, node+" has warnings", strings.Join(r.Warnings, "; "))
	} else {
		f.add(state.TopicWarnings, state.EventNode, state.Info, node+" no longer has warnings", "")
	}
}

// addKeptDrift adds the drift that the policy reports, if the node has inspected its files.
func (f *findings) addKeptDrift(rec *state.Record, v state.NodeView) {
	node := "node " + f.node
	if drift := rec.ReportedDrift(v.Report); len(drift) > 0 {
		f.add(state.TopicKeptDrift, state.EventDrift, state.Warning, node+" has drift that is kept",
			state.DescribeDrift(drift))
	} else if v.Running() && !v.Report.Unassigned() && v.Report.Settled() {
		f.add(state.TopicKeptDrift, state.EventDrift, state.Info, node+" no longer has drift that is kept", "")
	}
}
