package backupcheck

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// surveyTimeout limits one survey.
	surveyTimeout = 5 * time.Minute
	// inconclusiveInterval is the delay before a survey without a result is repeated.
	inconclusiveInterval = 5 * time.Second
)

// surveyed is the primary's latest result for one repository.
type surveyed struct {
	survey  *state.Survey
	problem *state.RebuildProblem
	// failed is set if the repository could not be listed. That is a problem only if it happens twice in a row.
	failed bool
}

// The subject of a survey is the URL of the repository.
type surveyResult = local.Result[string, surveyed]

// surveyedByPrimary returns the names of the repositories that this node surveys, that is, lists to find what can be
// restored. It returns none unless this node runs the primary, on a data directory of the cluster's current system.
func surveyedByPrimary(env local.Environment, latest *local.Latest) []string {
	rec, host := env.Record(), latest.Observation()
	if rec.Primary != env.Node || rec.SystemID != host.Data.SystemID {
		return nil
	}
	if host.Server.State != pg.ServerRunning || host.Server.Recovery {
		return nil
	}
	return repositoryNames(env)
}

// surveyInputs has the values after whose change a survey may have another result.
type surveyInputs struct {
	revision, lastOperation uint64
	activeOperations        int
	keyVersion              string
	timeline                pg.Timeline
}

// surveyCheck returns the check that finds what can be restored from a repository.
func surveyCheck(env local.Environment, latest *local.Latest, name string) local.CheckConfig[string, surveyed] {
	return local.CheckConfig[string, surveyed]{
		Name: "repository " + name, Log: env.Log, Timeout: surveyTimeout,
		Subject: func() (string, bool) {
			rec := env.Record()
			block, inSpec := repositoryIn(rec, name)
			mayPrune := rec.LockedBy(state.LockBackups) != nil
			return block.URL, inSpec && !mayPrune
		},
		Trigger: func() any {
			rec := env.Record()
			block, _ := repositoryIn(rec, name)
			return surveyInputs{
				revision: rec.Revision, lastOperation: rec.LastOperation, activeOperations: len(rec.ActiveOperations()),
				keyVersion: repositories.KeyFileVersion(block), timeline: latest.Observation().Server.Timeline,
			}
		},
		Measure: func(ctx context.Context, _ string, previous surveyed) (surveyed, error) {
			return surveyAgain(ctx, env, name, previous)
		},
		IntervalAfter: surveyIntervalAfter,
		Report: func(r *state.Report, latest surveyResult) {
			currentSurvey(latest, repositories.IsArchive(env.Record(), name)).addTo(r, name)
		},
	}
}

// surveyAgain surveys a repository. It returns an error if the survey is inconclusive, so that the previous result
// remains. A repository that cannot be listed is not an error: the result is then marked as failed, and becomes a
// problem if the archive's repository fails twice in a row.
func surveyAgain(ctx context.Context, env local.Environment, name string, previous surveyed) (surveyed, error) {
	rec := env.Record()
	block, inSpec := repositoryIn(rec, name)
	if !inSpec {
		return surveyed{}, errors.New("the repository has left the spec")
	}
	found, err := survey(ctx, env, rec, block)
	// Without the primary's position in archiving, an upload in progress would look like a lost file.
	if errors.Is(err, repositories.ErrPositionUnknown) {
		return surveyed{}, err
	}
	if env.Record().LastOperation != rec.LastOperation {
		return surveyed{}, errors.New("a job may have deleted objects during the survey")
	}
	if err == nil {
		return surveyed{survey: &found.Survey, problem: rebuildProblem(rec, name, found)}, nil
	}
	if previous.failed && repositories.IsArchive(rec, name) {
		return surveyed{failed: true, problem: &state.RebuildProblem{Reason: err.Error()}}, nil
	}
	// A single outage is not reported. The outage of a repository that receives copies of the WAL is reported with the
	// state of that destination.
	env.Log.Debug().Err(err).Str("repository", name).Msg("could not survey a repository; retrying")
	return surveyed{failed: true, problem: previous.problem}, nil
}

func surveyIntervalAfter(latest surveyResult) time.Duration {
	if latest.Err != nil {
		return inconclusiveInterval
	}
	interval := repositories.ListInterval(spec.Repository{URL: latest.Subject})
	if latest.Value.failed || latest.Value.problem != nil {
		return min(interval, retryInterval) // a repair should be noticed soon
	}
	return interval
}

// currentSurvey returns what a report may state about a repository. isArchive is set for the repository of the archive.
func currentSurvey(latest surveyResult, isArchive bool) surveyed {
	if !errors.Is(latest.Err, local.ErrHang) {
		return latest.Value
	}
	// The repository cannot be read, so its earlier survey no longer counts.
	if isArchive {
		return surveyed{problem: &state.RebuildProblem{Reason: latest.Err.Error() + ": check its mount"}}
	}
	return surveyed{problem: latest.Value.problem} // a destination reports its own outage
}

// addTo adds the result for a repository to a report.
func (s surveyed) addTo(r *state.Report, repository string) {
	if s.survey != nil {
		r.Surveys = with(r.Surveys, repository, *s.survey)
	}
	if s.problem == nil {
		return
	}
	// A report has only one problem. The wait for the first backup is the least important.
	if r.Rebuild == nil || r.Rebuild.NoBackup {
		r.Rebuild = s.problem
	}
}

var errOtherSystem = errors.New("its newest backup is from before a major upgrade or its rollback")

// survey lists a repository, and returns what can be restored from it. The result is empty for a repository that the
// cluster only reads: a view of an earlier time (as_of), or the repository of another cluster.
func survey(ctx context.Context, env local.Environment, rec *state.Record, block spec.Repository) (repositories.Restorable, error) {
	var found repositories.Restorable
	found.CatalogAt = rec.Catalogs[block.Name].At
	uploads, err := env.Repositories.Uploads(ctx, block.Name)
	if err != nil || block.AsOf != "" {
		return found, err
	}
	repository, err := env.Repositories.Open(ctx, block.Name)
	if err != nil {
		return found, err
	}
	defer repository.Close()
	switch owner, err := repository.Owner(ctx); {
	case errors.Is(err, backup.ErrNotFound):
		// Survey distinguishes a new repository from an unmounted one.
		return env.Repositories.Survey(ctx, block.Name, repository, uploads)
	case err != nil:
		return found, err
	case owner.ClusterID != rec.ClusterID:
		return found, nil // the owner surveys its own repository
	}
	if found, err = env.Repositories.Survey(ctx, block.Name, repository, uploads); err != nil {
		return found, err
	}
	// A new cluster is restored from the system with the newest backup. After a major upgrade or its rollback, that is
	// not the running system until another backup has been taken.
	newest, err := repositories.LocateForNewCluster(ctx, repository, state.RestoreSource{})
	if err == nil && newest.SystemID() != repository.SystemID() {
		found.Rebuild = errOtherSystem
	}
	return found, err
}

// rebuildProblem returns the reason why a new cluster could not be restored to the present from a repository, or nil.
// Only repositories that receive WAL can have that problem: the archive's, and one with a copy of the archive if a new
// backup would repair it.
func rebuildProblem(rec *state.Record, repository string, found repositories.Restorable) *state.RebuildProblem {
	if found.Rebuild == nil {
		return nil
	}
	const advice = "; take a new backup with ramctrl backup create"
	reason := found.Rebuild.Error()
	switch {
	case repositories.IsCopy(rec, repository) && found.NeedsBackup:
		return &state.RebuildProblem{Copy: repository, Reason: reason + advice + " --repository " + repository}
	case !repositories.IsArchive(rec, repository):
		return nil
	case errors.Is(found.Rebuild, repositories.ErrNoBackup):
		return &state.RebuildProblem{Reason: reason + "; take one with ramctrl backup create", NoBackup: true}
	case errors.Is(found.Rebuild, errOtherSystem) && backups.AwaitsFirstBackup(rec, repository):
		// The backup that follows a major upgrade or its rollback is already due or running.
		return &state.RebuildProblem{Reason: reason + "; ram takes a new one", NoBackup: true}
	}
	return &state.RebuildProblem{Reason: reason + advice}
}
