package state

import (
	"slices"
	"time"
)

// Work is something that a node is doing now, and that takes time. A Report has a field for each source of work, with
// the details that only its owner needs. All other readers use Report.Work.
type Work struct {
	// Activity has the progress. Its Step is empty for work that is not a step of a run, such as a backup.
	Activity
	Effect WorkEffect
	// Operation is the ID of the operation whose cancellation ends the work; zero if there is none.
	Operation uint64
}

// WorkEffect is the effect of work on the node's server.
type WorkEffect int

const (
	// WorkBrief is an action of the agent whose duration does not depend on the amount of data, such as a restart.
	WorkBrief WorkEffect = iota + 1
	// WorkInBackground runs beside the server, which continues to serve.
	WorkInBackground
	// WorkReplacesData keeps the server stopped for a time that grows with the data.
	WorkReplacesData
	// WorkCatchesUp is the replay of a backlog of WAL, during which a standby does not stream. PostgreSQL does this work.
	WorkCatchesUp
)

// StopsService reports whether the node cannot serve in its role until the work has ended, which may take hours.
func (w Work) StopsService() bool { return w.Effect == WorkReplacesData || w.Effect == WorkCatchesUp }

// Work returns all work that is in progress on the node. The work that concerns its server most comes first.
func (r Report) Work(rec *Record) (work []Work) {
	if w, found := r.serverWork(); found {
		work = append(work, w)
	}
	inBackground := func(a Activity, operation uint64) {
		work = append(work, Work{Activity: a, Effect: WorkInBackground, Operation: operation})
	}
	if s := r.Staging; s != nil && s.Activity != nil {
		inBackground(*s.Activity, s.ID.Operation)
	}
	// A standby follows the primary's hot blocks at all times. That is work only while a switchover waits for it.
	if r.Cache != nil && rec.Run.isRunning(StepPrewarm.ID(r.Node)) {
		inBackground(Activity{Step: StepPrewarm, Done: r.Cache.Cached, Total: r.Cache.Hot}, 0)
	}
	// A job that has ended counts until the leader has recorded its result.
	for _, job := range r.Jobs {
		inBackground(Activity{Done: job.Done, Total: job.Total, Stall: job.Stall, For: job.For}, job.ID)
	}
	return work
}

// serverWork returns the agent's action, or else the replay of a backlog.
func (r Report) serverWork() (w Work, found bool) {
	switch {
	case r.DataReplacement() != "":
		return Work{Activity: *r.Activity, Effect: WorkReplacesData}, true
	case r.Activity != nil:
		return Work{Activity: *r.Activity, Effect: WorkBrief}, true
	}
	replaysBacklog := r.NotStreamingFor > 0 && r.Server.ReplayPending && r.Server.ReplayWait == ""
	if replaysBacklog || r.FetchesFromArchive() {
		return Work{Effect: WorkCatchesUp}, true
	}
	return Work{}, false
}

// DataReplacement returns the step of the node's work with WorkReplacesData; empty if it has none.
func (r Report) DataReplacement() StepKind {
	replacements := []StepKind{StepClone, StepRewind, StepRestore, StepUpgrade}
	if r.Activity == nil || !slices.Contains(replacements, r.Activity.Step) {
		return ""
	}
	return r.Activity.Step
}

// fetchPause is how long a standby may get no new WAL from the archive and still count as getting it.
const fetchPause = 15 * time.Second

// FetchesFromArchive reports whether a standby that does not stream has just received new WAL from the archive.
func (r Report) FetchesFromArchive() bool {
	return r.SinceArchiveFetch > 0 && r.SinceArchiveFetch < min(r.NotStreamingFor, fetchPause)
}

// RamdIsIdle reports whether the node's ramd can restart without losing work.
func (r Report) RamdIsIdle(rec *Record) bool {
	return !slices.ContainsFunc(r.Work(rec), func(w Work) bool { return w.Effect != WorkCatchesUp })
}

// isRunning reports whether a run, which may be nil, has a running step with the given ID.
func (r *Run) isRunning(id string) bool {
	return r != nil && slices.ContainsFunc(r.Steps, func(s RunStep) bool { return s.ID == id && s.State == StepRunning })
}
