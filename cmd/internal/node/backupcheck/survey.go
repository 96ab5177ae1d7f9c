package backupcheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// surveyTimeout limits one survey.
const surveyTimeout = 5 * time.Minute

// surveyed is the primary's latest result for one repository.
type surveyed struct {
	subject string // identifies the repository, its key, the latest operation and the timeline
	survey  *state.Survey
	problem *state.RebuildProblem
	next    time.Time // time of the next survey
	// failed is set if the repository could not be listed. That is a problem only if it happens twice in a row.
	failed bool
}

// surveyAll updates the results for all repositories, by name, and publishes them. Only the primary has any.
func (b *Checker) surveyAll(ctx context.Context, results map[string]surveyed) {
	rec, host := b.env.Record(), b.latest.Observation()
	isPrimary := rec.Primary == b.env.Node && host.Server.State == pg.ServerRunning && !host.Server.Recovery
	var blocks []spec.Repository
	if isPrimary && rec.Spec != nil && rec.SystemID == host.Data.SystemID {
		blocks = rec.Spec.Repositories
	} else {
		clear(results)
	}
	var problem *state.RebuildProblem
	surveys := map[string]state.Survey{}
	for _, block := range blocks {
		now := b.surveyIfDue(ctx, rec, block, results[block.Name])
		results[block.Name] = now
		if now.survey != nil {
			surveys[block.Name] = *now.survey
		}
		// Only one problem is reported. The wait for the first backup is the least important.
		isReplaceable := problem == nil || problem.NoBackup
		if now.problem != nil && isReplaceable {
			problem = now.problem
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rebuildProblem = problem
	b.surveys = surveys
}

// surveyIfDue surveys a repository, unless the previous result is still valid.
func (b *Checker) surveyIfDue(ctx context.Context, rec *state.Record, block spec.Repository, before surveyed) surveyed {
	subject := fmt.Sprint(rec.Revision, repositories.KeyFileVersion(block), rec.LastOperation, len(rec.ActiveOperations()),
		rec.SystemID, b.latest.Observation().Server.Timeline)
	pruning := rec.LockedBy(state.LockBackups) != nil
	isCurrent := subject == before.subject && time.Now().Before(before.next)
	if pruning || isCurrent {
		return before
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	found, err := b.survey(ctx, rec, block)
	// A job may have deleted objects meanwhile.
	if errors.Is(err, repositories.ErrPositionUnknown) || b.env.Record().LastOperation != rec.LastOperation {
		return before
	}
	now := surveyed{subject: subject, failed: err != nil}
	switch {
	case err == nil:
		now.survey = &found.Survey
		now.problem = rebuildProblem(rec, block.Name, found)
	case before.failed && repositories.IsArchive(rec, block.Name):
		now.problem = &state.RebuildProblem{Reason: err.Error()}
	default:
		// A single outage is not reported, and a destination reports its own.
		b.env.Log.Debug().Err(err).Str("repository", block.Name).Msg("could not survey a repository; retrying")
		now.problem = before.problem
	}
	interval := repositories.ListInterval(block)
	if now.failed || now.problem != nil {
		interval = min(interval, retryBackupAfter)
	}
	now.next = time.Now().Add(interval)
	return now
}

var errOtherSystem = errors.New("its newest backup is from before a major upgrade or its rollback")

// survey returns an empty result for a repository that the cluster only reads.
func (b *Checker) survey(ctx context.Context, rec *state.Record, block spec.Repository) (repositories.Restorable, error) {
	var found repositories.Restorable
	found.CatalogAt = rec.Catalogs[block.Name].At
	uploads, err := b.env.Repositories.Uploads(ctx, block.Name)
	if err != nil || block.AsOf != "" {
		return found, err
	}
	repository, err := b.env.Repositories.Open(ctx, block.Name)
	if err != nil {
		return found, err
	}
	defer repository.Close()
	switch owner, err := repository.Owner(ctx); {
	case errors.Is(err, backup.ErrNotFound):
		// Survey distinguishes a new repository from an unmounted one.
		return b.env.Repositories.Survey(ctx, block.Name, repository, uploads)
	case err != nil:
		return found, err
	case owner.ClusterID != rec.ClusterID:
		return found, nil // the owner surveys its own repository
	}
	if found, err = b.env.Repositories.Survey(ctx, block.Name, repository, uploads); err != nil {
		return found, err
	}
	newest, err := repositories.LocateForNewCluster(ctx, repository, state.RestoreSource{})
	if err == nil && newest.SystemID() != repository.SystemID() {
		found.Rebuild = errOtherSystem
	}
	return found, err
}

// rebuildProblem returns the reason why a repository that receives WAL does not lead to the present, or nil.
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
