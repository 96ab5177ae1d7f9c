package backupcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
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
	// hasNewGap is set if the survey has found a gap that the cluster state lacks.
	hasNewGap bool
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
	if errors.Is(err, errPositionUnknown) || b.env.Record().LastOperation != rec.LastOperation {
		return before
	}
	now := surveyed{subject: subject, failed: err != nil}
	switch {
	case err == nil:
		now.survey = &found.Survey
		now.problem = rebuildProblem(rec, block.Name, found)
	case before.failed && isArchive(rec, block.Name):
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
	now.hasNewGap = repositories.HasNewGap(found.Damage, rec.Surveys[block.Name].Damage)
	if now.hasNewGap && !before.hasNewGap {
		// After a failover, standbys supply the segments that the new primary lacks. That needs no backup.
		now.survey = nil
		interval = repositories.UploadWait
	}
	now.next = time.Now().Add(interval)
	return now
}

func isArchive(rec *state.Record, repository string) bool {
	return rec.Spec.Archive != nil && rec.Spec.Archive.Repository == repository
}

func isCopy(rec *state.Record, repository string) bool {
	return rec.Spec.Archive != nil && slices.Contains(rec.Spec.Archive.CopyTo, repository)
}

var (
	// errPositionUnknown is usual while the history file of a new timeline is waiting.
	errPositionUnknown = errors.New("the end of the archived WAL is unknown")
	errOtherSystem     = errors.New("its newest backup is from before a major upgrade or its rollback")
)

// survey returns an empty result for a repository that the cluster only reads.
func (b *Checker) survey(ctx context.Context, rec *state.Record, block spec.Repository) (repositories.Survey, error) {
	var found repositories.Survey
	found.CatalogAt = rec.Catalogs[block.Name].At
	expected, err := b.expectedIn(ctx, rec, block) // before the listing, which then has all files that were sent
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
		return b.env.Repositories.Survey(ctx, block.Name, repository, expected)
	case err != nil, owner.ClusterID != rec.ClusterID:
		return found, err
	}
	if found, err = b.env.Repositories.Survey(ctx, block.Name, repository, expected); err != nil {
		return found, err
	}
	newest, err := repositories.LocateForNewCluster(ctx, repository, state.RestoreSource{})
	if err == nil && newest.SystemID() != repository.SystemID() {
		found.Rebuild = errOtherSystem
	}
	return found, err
}

// expectedIn returns the WAL that the primary has sent to a repository.
func (b *Checker) expectedIn(ctx context.Context, rec *state.Record, block spec.Repository) (wal.Expected, error) {
	if isCopy(rec, block.Name) {
		source, err := b.env.Repositories.Open(ctx, rec.Spec.Archive.Repository)
		if err != nil {
			return wal.Expected{}, err
		}
		defer source.Close()
		isPending, err := wal.Pending(ctx, source, wal.Destination{Name: block.Name, URL: block.URL})
		return wal.Expected{IsSent: func(file string) bool { return !isPending(file) }}, err
	}
	if !isArchive(rec, block.Name) {
		return wal.Expected{}, nil
	}
	host := b.latest.Observation()
	size := int64(host.Data.SegmentSize)
	user, err := b.server.PostgresUser()
	if err != nil || size == 0 {
		return wal.Expected{}, errPositionUnknown
	}
	archived, err := wal.ArchivedUpTo(user, b.server.WALDir(), host.Server.LSN, size)
	if err != nil || archived == 0 {
		return wal.Expected{}, errPositionUnknown
	}
	return wal.Expected{Timeline: host.Server.Timeline, IsSent: func(file string) bool {
		f, _ := pg.ParseWALFile(file)
		return f.Kind == pg.TimelineHistoryFile || f.StartLSN(size) < archived
	}}, nil
}

// rebuildProblem returns the reason why a repository that receives WAL does not lead to the present, or nil.
func rebuildProblem(rec *state.Record, repository string, found repositories.Survey) *state.RebuildProblem {
	if found.Rebuild == nil {
		return nil
	}
	const advice = "; take a new backup with ramctrl backup create"
	reason := found.Rebuild.Error()
	switch {
	case isCopy(rec, repository) && found.NeedsBackup:
		return &state.RebuildProblem{Copy: repository, Reason: reason + advice + " --repository " + repository}
	case !isArchive(rec, repository):
		return nil
	case errors.Is(found.Rebuild, repositories.ErrNoBackup):
		return &state.RebuildProblem{Reason: reason + "; take one with ramctrl backup create", NoBackup: true}
	case errors.Is(found.Rebuild, errOtherSystem) && backups.AwaitsFirstBackup(rec, repository):
		// The backup that follows a major upgrade or its rollback is already due or running.
		return &state.RebuildProblem{Reason: reason + "; ram takes a new one", NoBackup: true}
	}
	return &state.RebuildProblem{Reason: reason + advice}
}
