package backups

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// delayNotice is how long a scheduled backup may be due before its delay is reported.
	delayNotice = 5 * time.Minute
	// A job is stopped when a scheduled backup has waited for it for maxDelay, or for maxStalledDelay without any
	// progress. The first limit leaves time for another backup of a large database.
	maxDelay        = 24 * time.Hour
	maxStalledDelay = time.Hour
)

// Delay describes a scheduled backup that is due and cannot begin.
type Delay struct {
	// Node runs the job for which the backup waits. It is the primary if no node can take the backup.
	Node string
	// Message names the backup, and Reason gives the cause and the next action.
	Message, Reason string
}

// Delays returns the scheduled backups that have been unable to begin for some minutes, those with the longest delay
// first. It returns nil if obs.Now is zero, and while no job may be scheduled for another reason than a pause, which
// does not end by itself.
func Delays(rec *state.Record, obs state.Observed) (delays []Delay) {
	if rec.Releasing() || rec.Pause == nil && !rec.Admits(state.ToScheduleJob) {
		return nil
	}
	for _, b := range dueBackups(rec, obs) {
		if obs.Now.Sub(b.since) < delayNotice {
			continue
		}
		message := fmt.Sprintf("backup %s has been due since %s", b.Name, b.since.UTC().Format(time.RFC3339))
		if rec.Pause != nil {
			delays = append(delays, Delay{rec.Primary, message, "the cluster is paused: run ramctrl resume"})
		} else if begin, err := b.begin(rec, obs); err != nil {
			delays = append(delays, Delay{rec.Primary, message, err.Error()})
		} else if blocker, found := rec.JobExcluding(begin.Job); found {
			delays = append(delays, Delay{blocker.Job.Node, message, describeWait(blocker)})
		}
	}
	return delays
}

func describeWait(blocker state.Operation) string {
	if blocker.Phase.Reverts {
		// The job has been canceled, and its node has yet to stop it.
		return fmt.Sprintf("it waits for node %s to stop %s; check the disks of that host, or restart its ramd",
			blocker.Job.Node, blocker.Title())
	}
	return fmt.Sprintf("it waits for %s on node %s, which is stopped after a wait of %s, or of %s without progress; "+
		"to stop it now, run ramctrl operation cancel %d",
		blocker.Title(), blocker.Job.Node, spec.Duration(maxDelay), spec.Duration(maxStalledDelay), blocker.ID)
}

// JobToStop returns the cancellation of a job that has delayed a scheduled backup or retention for too long, or nil.
func JobToStop(rec *state.Record, obs state.Observed) *state.OperationUpdate {
	if !rec.Admits(state.ToScheduleJob) {
		return nil
	}
	for _, b := range dueBackups(rec, obs) {
		begin, err := b.begin(rec, obs)
		if err != nil {
			continue
		}
		blocker, found := rec.JobExcluding(begin.Job)
		if !found || !blocker.Phase.Cancel {
			continue
		}
		// The wait counts from the job's start at the earliest, so a backup that was missed in an outage stops no new
		// job.
		waited, stalled := min(obs.Now.Sub(b.since), obs.Now.Sub(blocker.Started)), time.Duration(0)
		if r := obs.ReportOf(blocker.Job); r != nil && r.Stall != nil {
			stalled = r.Stall.For
		}
		if waited >= maxDelay || min(waited, stalled) >= maxStalledDelay {
			return blocker.CancelJob(fmt.Sprintf("the schedule, because backup %s has waited for it for %s", b.Name,
				spec.Duration(waited.Round(time.Minute))))
		}
	}
	return verificationToStop(rec, obs)
}

// verificationToStop returns the cancellation of a verification that hangs, or nil. No job waits for it, but it
// retains its backup and all later WAL, so the repository would fill up. The limit is long, because the check of one index
// shows no progress.
func verificationToStop(rec *state.Record, obs state.Observed) *state.OperationUpdate {
	for _, op := range rec.ActiveJobs() {
		if op.Job.Kind != state.JobVerify || !op.Phase.Cancel {
			continue
		}
		if r := obs.ReportOf(op.Job); r != nil && r.Stall != nil && r.Stall.For >= maxDelay {
			return op.CancelJob(fmt.Sprintf("the schedule, because it has made no progress for %s", spec.Duration(maxDelay)))
		}
	}
	return nil
}

// dueBackup is a backup block whose next attempt is due.
type dueBackup struct {
	spec.Backup
	attempt int
	since   time.Time
}

// dueBackups returns the backups that are due. The one that has waited longest is first, so that a frequent backup
// cannot delay another indefinitely.
func dueBackups(rec *state.Record, obs state.Observed) (list []dueBackup) {
	hasData := rec.Spec != nil && rec.SystemID != 0
	if !hasData || obs.Now.IsZero() {
		return nil
	}
	for _, b := range rec.Spec.Backups {
		name, _ := state.ScheduleNames(b)
		if attempt, since := due(rec, b, state.JobBackup, b.Schedule, name, obs.Now); attempt != 0 {
			list = append(list, dueBackup{b, attempt, since})
		}
	}
	slices.SortStableFunc(list, func(a, b dueBackup) int { return a.since.Compare(b.since) })
	return list
}

// begin returns the start of the backup's job, or the error of SourceNode.
func (b dueBackup) begin(rec *state.Record, obs state.Observed) (*state.BeginJob, error) {
	node, note, err := SourceNode(rec, obs, b.From)
	if err != nil {
		return nil, err
	}
	name, _ := state.ScheduleNames(b.Backup)
	return &state.BeginJob{
		Job: state.Job{
			Kind: state.JobBackup, Schedule: b.Name, Name: b.Name, Repository: b.Repository, MaxRate: b.MaxRate,
			Node: node, Note: note, Attempt: b.attempt, By: "schedule",
		},
		ScheduleName: name, Until: obs.Now,
	}, nil
}
