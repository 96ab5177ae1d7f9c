package status

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// OpenProblems returns the events that report an unresolved problem, oldest first: an unhealthy topic of a node, too
// few synchronous standbys, an incomplete failover, or a scheduled job whose latest attempt failed. It depends only on
// the cluster state, so a new leader finds the same problems.
func OpenProblems(rec *state.Record) (open []state.Event) {
	if rec.Spec == nil {
		return nil
	}
	for about, e := range latestByTopic(rec.Events) {
		// No event resolves the problems of a node that has left, or of an archive that was removed.
		_, isMember := rec.Members[about.node]
		archives := rec.Spec.Archive != nil || pgconf.HasExternalArchiver(rec.Assignments[about.node])
		if e.Severity != state.Info && isMember && (about.topic != state.TopicArchive || archives) {
			open = append(open, e)
		}
	}
	addLatest := func(matches func(state.Event) bool) {
		if e, ok := rec.LastEventOf(matches); ok {
			open = append(open, e)
		}
	}
	last := lastSyncReport(rec)
	if last.Severity == state.Failure || last.Severity == state.Warning && syncQuorumReduced(rec) != "" {
		open = append(open, last)
	}
	if rec.Failover != nil && rec.Failover.Kind == state.KindFailover {
		addLatest(func(e state.Event) bool { return e.Kind == state.EventFailover })
	}
	for _, b := range rec.Spec.Backups {
		for _, kind := range scheduledJobs(b) {
			job, ok := rec.LastJobOf(func(o state.Operation) bool {
				return state.Scheduled(kind, b.Name)(o) && o.Outcome != state.OutcomeCanceled
			})
			if ok && job.Outcome == state.OutcomeFailed {
				end := job.JobEndEvent()
				addLatest(func(e state.Event) bool { return e.Kind == end.Kind && e.Subject == end.Subject })
			}
		}
	}
	slices.SortFunc(open, func(a, b state.Event) int { return cmp.Compare(a.Seq, b.Seq) })
	return open
}

// scheduledJobs returns the kinds of jobs that a backup block runs regularly.
func scheduledJobs(b spec.Backup) []state.JobKind {
	if b.Verify == nil {
		return []state.JobKind{state.JobBackup}
	}
	return []state.JobKind{state.JobBackup, state.JobVerify}
}
