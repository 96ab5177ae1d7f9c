package status

import (
	"time"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// BackupStatus describes the backups of the cluster.
type BackupStatus struct {
	// Last is the latest usable backup, and LastVerified the time at which a backup was last restored
	// successfully as a test; zero for never.
	Last         *state.CatalogBackup `json:"last,omitempty"`
	LastVerified time.Time            `json:"last_verified,omitzero"`
	Count        int                  `json:"count"`
	// VerificationFailed is the end of the latest verification, scheduled or not, if it failed; otherwise zero.
	VerificationFailed time.Time `json:"verification_failed,omitzero"`
	// Damage lists the known damage in all repositories.
	Damage []state.Damage `json:"damage,omitempty"`
	// RecoveryTime estimates the duration of a restore to the present; zero until a backup has been verified.
	RecoveryTime time.Duration `json:"recovery_time_ns,omitempty"`
	// Next lists the next run of each schedule, in the order of the spec.
	Next []Upcoming `json:"next,omitempty"`
	// Running lists the jobs in progress, oldest first.
	Running []RunningJob `json:"running,omitempty"`
	// Failed is the latest scheduled job, if it failed.
	Failed *state.Operation `json:"failed,omitempty"`
	// Rebuild is the reason why a new cluster could not be restored to the WAL that has been archived; nil if the
	// primary has found none.
	Rebuild *state.RebuildProblem `json:"rebuild,omitempty"`
	// Archive describes the archiving of the primary's WAL; nil if the primary has not reported, or there is no
	// archive.
	Archive *state.ArchiveReport `json:"archive,omitempty"`
	// Coverage shows whether ram's own backups could replace those of the tool behind archive_command; nil unless the
	// spec has both that command and an archive block.
	Coverage *backups.Coverage `json:"coverage,omitempty"`
}

// RunningJob is the operation of a job in progress.
type RunningJob struct {
	Operation state.Operation `json:"operation"`
	// Progress is nil until the job's node has reported it.
	Progress *state.JobReport `json:"progress,omitempty"`
}

// Upcoming is the next job of a schedule.
type Upcoming struct {
	What string    `json:"what"`
	At   time.Time `json:"at"`
}

// backupStatus returns nil if the spec has no repository.
func backupStatus(rec *state.Record, obs state.Observed, conditions health.List) *BackupStatus {
	if rec.Spec == nil || len(rec.Spec.Repositories) == 0 {
		return nil
	}
	s := &BackupStatus{Archive: obs.Nodes[rec.Primary].Report.Archive}
	for _, r := range rec.Spec.Repositories {
		s.Damage = append(s.Damage, backups.DamageOf(rec, r.Name)...)
		if o, failed := backups.FailedVerification(rec, r.Name); failed && o.Finished.After(s.VerificationFailed) {
			s.VerificationFailed = o.Finished
		}
		for _, b := range rec.Catalogs[r.Name].Backups {
			s.Count++
			if b.Useful() && (s.Last == nil || b.Finished.After(s.Last.Finished)) {
				s.Last = &b
			}
			// A backup that may be forged, or has another system identifier as before a major upgrade, proves nothing
			// about this cluster.
			if b.VerifiedAt.After(s.LastVerified) && !b.Unauthenticated && !b.OtherSystem {
				s.LastVerified = b.VerifiedAt
			}
		}
	}
	for _, op := range rec.ActiveJobs() {
		s.Running = append(s.Running, RunningJob{op, obs.ReportOf(op.Job)})
	}
	s.Rebuild = health.RebuildProblem(rec, obs.Nodes[rec.Primary].Report)
	if rec.Spec.ForwardsToCommand() {
		// Another tool also receives the WAL. ram's backups cannot replace that tool while they have a problem.
		s.Coverage = new(backups.CoverageOf(rec.Spec, rec.Catalogs[rec.Spec.Archive.Repository].Backups, obs.Now))
		unusable := conditions.Select(health.BackupUnusable).Errors()
		hasProblem := s.Rebuild != nil || len(s.Damage) > 0 || len(unusable) > 0 || state.ArchiveProblem(s.Archive) != ""
		if s.Coverage.Missing == "" && hasProblem {
			s.Coverage.Missing = "the backups or the archive have a problem: see ramctrl health"
		}
	}
	if s.Rebuild == nil || s.Rebuild.NoBackup || s.Rebuild.Copy != "" {
		s.RecoveryTime = backups.RecoveryTimeToPresent(rec, obs)
	}
	s.Next = upcoming(rec, obs.Now)
	scheduled := func(o state.Operation) bool {
		job := o.Job
		hasSchedule := job.Schedule != "" && job.Kind != state.JobPrune
		return backups.IsReplacement(job) || hasSchedule
	}
	if last, ok := rec.LastJobOf(scheduled); ok && last.Outcome == state.OutcomeFailed {
		s.Failed = &last
	}
	return s
}

func upcoming(rec *state.Record, now time.Time) []Upcoming {
	if now.IsZero() {
		return nil
	}
	var list []Upcoming
	add := func(what, line string, location *time.Location) {
		schedule, err := spec.ParseSchedule(line, location)
		if err != nil {
			return
		}
		if at := schedule.Next(now); !at.IsZero() {
			list = append(list, Upcoming{what, at})
		}
	}
	for _, b := range rec.Spec.Backups {
		location, err := spec.LoadTimezone(b.Timezone)
		if err != nil {
			continue
		}
		add("back up "+b.Name, b.Schedule, location)
		if b.Verify != nil {
			add("verify "+b.Name, b.Verify.Schedule, location)
		}
	}
	return list
}
