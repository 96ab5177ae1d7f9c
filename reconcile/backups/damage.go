package backups

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// NextSurvey returns a survey that the primary reports and the cluster state lacks, or nil. Known damage thus stays while
// there is no current survey, as after a failover or during an outage of the repository.
func NextSurvey(rec *state.Record, obs state.Observed) *state.RecordSurvey {
	if rec.Spec == nil || rec.Format < state.SurveyFormat {
		return nil
	}
	for _, r := range rec.Spec.Repositories {
		found, reported := obs.Nodes[rec.Primary].Report.Surveys[r.Name]
		if !reported || !rec.IsCurrentSurvey(r.Name, found) {
			continue
		}
		// A job can begin before the primary's copy of the cluster state shows it. The survey then takes the objects that
		// the job deletes for lost ones.
		if isBeingPruned(rec, r.Name) {
			continue
		}
		known := rec.Surveys[r.Name]
		if !slices.Equal(found.Damage, known.Damage) || found.NeedsBackup != known.NeedsBackup {
			return &state.RecordSurvey{Repository: r.Name, Survey: found}
		}
		if found.NeedsBackup && !rec.IsCurrentSurvey(r.Name, known) {
			// The latest job has not ended the gap.
			return &state.RecordSurvey{Repository: r.Name, Survey: found}
		}
	}
	return nil
}

func isBeingPruned(rec *state.Record, repository string) bool {
	return slices.ContainsFunc(rec.ActiveJobs(), func(o state.Operation) bool {
		return o.Job.Kind == state.JobPrune && o.Job.Repository == repository
	})
}

// DamageOf returns the known damage in a repository.
func DamageOf(rec *state.Record, repository string) []state.Damage {
	all := slices.Clone(rec.Surveys[repository].Damage)
	// A cluster has no surveys before state.SurveyFormat.
	for _, b := range rec.Catalogs[repository].Backups {
		surveyed := slices.ContainsFunc(all, func(d state.Damage) bool { return d.Object == b.ID })
		if d, ok := b.Damage(); ok && !surveyed {
			all = append(all, d)
		}
	}
	return all
}

// FailedVerification returns the latest failed verification of a repository, unless a later one has superseded it. Only a
// test restore supersedes a failed test restore, because intact objects do not prove that a backup can be recovered.
func FailedVerification(rec *state.Record, repository string) (_ state.Operation, found bool) {
	quickHasPassed := false
	for _, o := range slices.Backward(rec.Operations) {
		isVerification := o.Job != nil && o.Job.Kind == state.JobVerify
		if !isVerification || o.Job.Repository != repository {
			continue
		}
		isSuperseded := o.Job.Quick && quickHasPassed
		switch {
		case o.Outcome == state.OutcomeFailed && !isSuperseded:
			return o, true
		case o.Outcome == state.OutcomeDone && o.Job.Quick:
			quickHasPassed = true
		case o.Outcome == state.OutcomeDone:
			return state.Operation{}, false
		}
	}
	return state.Operation{}, false
}
