package status

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// standbyCatchUp is how long a standby's backlog may outlast that of the primary.
const standbyCatchUp = time.Minute

// standbyBacklogs describes the standbys that keep WAL although the primary has no backlog.
func standbyBacklogs(rec *state.Record, obs state.Observed) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		view := obs.Nodes[name]
		problem := state.ArchiveProblem(view.Report.Archive)
		if problem != "" && view.Reachable && name != rec.Primary && !primaryExplainsBacklog(rec, obs) {
			list = append(list, describeStandbyBacklog(name)+": "+problem)
		}
	}
	return list
}

func describeStandbyBacklog(node string) string {
	return "node " + node + " keeps WAL that it has not found in the archive"
}

// primaryExplainsBacklog reports whether standbys are expected to have a backlog, because the primary has one or has
// just archived it.
func primaryExplainsBacklog(rec *state.Record, obs state.Observed) bool {
	if state.ArchiveProblem(obs.Nodes[rec.Primary].Report.Archive) != "" {
		return true
	}
	last, known := latestByTopic(rec.Events)[topicOf{rec.Primary, state.TopicArchive}]
	return known && (last.Severity != state.Info || obs.Now.Sub(last.At) < standbyCatchUp)
}

// addWALRetention adds the state of the node's archiver, further destinations and summarizer.
func (f *findings) addWALRetention(rec *state.Record, obs state.Observed) {
	r, node := obs.Nodes[f.node].Report, "node "+f.node
	switch problem := state.ArchiveProblem(r.Archive); {
	case r.Archive == nil:
	case problem == "":
		f.add(state.TopicArchive, state.EventArchive, state.Info, "WAL of "+node+" is archived again", "")
	case f.node == rec.Primary:
		f.add(state.TopicArchive, state.EventArchive, state.Warning, "WAL of "+node+" is not archived", problem)
	case !primaryExplainsBacklog(rec, obs):
		f.add(state.TopicArchive, state.EventArchive, state.Warning, describeStandbyBacklog(f.node), problem)
	}
	if problems := state.DestinationProblems(r.Archive); len(problems) > 0 {
		f.add(state.TopicDestinations, state.EventArchive, state.Warning, node+" cannot send WAL to every destination",
			strings.Join(problems, "; "))
	} else {
		f.add(state.TopicDestinations, state.EventArchive, state.Info, node+" no longer reports a destination that lacks WAL", "")
	}
	if r.SummarizerFailure != "" {
		f.add(state.TopicSummarizer, state.EventArchive, state.Warning, node+" keeps WAL that it cannot summarize",
			r.SummarizerFailure)
	} else if r.Settled() {
		f.add(state.TopicSummarizer, state.EventArchive, state.Info, "the WAL summarizer of "+node+" no longer fails", "")
	}
}
