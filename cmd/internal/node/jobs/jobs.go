package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/archive"
	"github.com/ramhq/ram/cmd/internal/node/basebackup"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/pace"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Runner runs the backup jobs that the leader assigns to this node. It implements agent.JobRunner. Each job relies on
// its locks in state.JobPhases.
type Runner struct {
	env     local.Environment
	server  *local.Server
	latest  *local.Latest
	archive *archive.Archive
	// features has the kinds of job that the Runner does not implement itself.
	features map[state.JobKind]Func
	// watches has the *pitr.StallWatch of each running job, by ID. stalls is that of the job which this copy
	// of the Runner runs.
	watches *sync.Map
	stalls  *pitr.StallWatch
	heap    *heap
	// pacer makes a verification yield to the database. It is nil in other jobs.
	pacer *pace.Pacer
}

// Config is the argument of NewRunner. All fields are required.
type Config struct {
	Server  *local.Server
	Latest  *local.Latest
	Archive *archive.Archive
}

// NewRunner returns the Runner of the local server.
func NewRunner(env local.Environment, c Config) Runner {
	return Runner{
		env: env, server: c.Server, latest: c.Latest, archive: c.Archive,
		features: map[state.JobKind]Func{}, watches: &sync.Map{}, heap: &heap{},
	}
}

// Func runs a job of a feature. Its results are those of Runner.RunJob.
type Func func(ctx context.Context, job state.Job, run Run) (state.JobResult, error)

// Run is what the Runner provides for one run of a job.
type Run struct {
	// Env opens repositories that wait for the end of an outage.
	Env local.Environment
	// Progress and RecoveryProgress report the progress, and detect stalls. The latter is for a temporary server.
	Progress         Progress
	RecoveryProgress func(recovery.RecoveryProgress)
}

// Handle adds kinds of job. It must not be called once jobs run.
func (r Runner) Handle(kinds map[state.JobKind]Func) { maps.Copy(r.features, kinds) }

// Stall returns nil unless a job has stalled. It may be called while the job runs.
func (r Runner) Stall(job uint64) *state.Stall {
	if watch, ok := r.watches.Load(job); ok {
		return watch.(*pitr.StallWatch).Stall()
	}
	return nil
}

// Progress reports the current phase of a job and its progress. A total of zero means unknown.
type Progress func(phase string, done, total pg.Bytes)

// In returns the function that reports the progress of one phase.
func (p Progress) In(phase string) func(done, total pg.Bytes) {
	return func(done, total pg.Bytes) { p(phase, done, total) }
}

// watched returns a Progress that also detects stalls.
func (r Runner) watched(progress Progress) Progress {
	return func(phase string, done, total pg.Bytes) {
		r.stalls.RecordBytes(phase, done, total)
		progress(phase, done, total)
	}
}

// watchedCoarsely is watched for work that may pause for minutes, such as a backup during its checkpoint.
func (r Runner) watchedCoarsely(progress Progress) Progress {
	return func(phase string, done, total pg.Bytes) {
		r.stalls.RecordBytes(phase, done, 0)
		progress(phase, done, total)
	}
}

// ofRecovery returns a function that reports the progress of a temporary server. The fetch phase has a separate
// callback.
func (r Runner) ofRecovery(progress Progress) func(recovery.RecoveryProgress) {
	return func(p recovery.RecoveryProgress) {
		if p.Phase != recovery.PhaseFetch {
			progress(p.Phase, pg.Bytes(p.Done), pg.Bytes(p.Total))
			r.stalls.Record(p) // with the LSN
		}
	}
}

// outageLimit is how long a job waits for an object store that is unavailable.
const outageLimit = 15 * time.Minute

// phaseWaiting is the phase of a job during an outage of the object store.
const phaseWaiting = "waiting for the repository"

// RunJob implements agent.JobRunner.
func (r Runner) RunJob(
	ctx context.Context, job state.Job, progress func(phase string, done, total pg.Bytes),
) (state.JobResult, error) {
	r.env.CatchUp.Wait(ctx) // an earlier spec may have other repositories and destinations
	defer r.heap.beginJob()()
	// r is a copy, so these changes apply only to this job.
	r.env.Repositories.Retry = backup.Retry{For: outageLimit, Notify: func(err error) {
		r.env.Log.Warn().Err(err).Str("repository", job.Repository).Msg("the repository is unavailable; retrying")
		progress(phaseWaiting, 0, 0)
	}}
	r.stalls = &pitr.StallWatch{}
	r.stalls.RecordBytes("starting", 0, 0)
	r.watches.Store(job.ID, r.stalls)
	defer r.watches.Delete(job.ID)
	switch job.Kind {
	case state.JobBackup:
		result, err := r.backUp(ctx, job, r.watchedCoarsely(progress))
		if err != nil && ctx.Err() != nil {
			if published, found := r.findPublished(ctx, job, progress); found {
				return published, nil
			}
		}
		return result, err
	case state.JobVerify:
		r.pacer = pace.New(pace.Options{})
		return r.verify(ctx, job, r.watched(progress))
	case state.JobPrune:
		return r.prune(ctx, job, r.watchedCoarsely(progress))
	case state.JobKeep:
		return r.keep(ctx, job)
	case state.JobRestorePoint:
		return r.createRestorePoint(ctx, job)
	}
	if run := r.features[job.Kind]; run != nil {
		watched := r.watched(progress)
		return run(ctx, job, Run{Env: r.env, Progress: watched, RecoveryProgress: r.ofRecovery(watched)})
	}
	return state.JobResult{}, fmt.Errorf("this version of ramd does not support the job %q: upgrade ramd on this node", job.Kind)
}

// backUp takes the backup of a job, unless an earlier ramd has already published it, and then maintains the repository.
// A failure of that maintenance does not fail the job.
func (r Runner) backUp(ctx context.Context, job state.Job, progress Progress) (state.JobResult, error) {
	var result state.JobResult
	repository, err := r.env.Repositories.OpenForWriting(ctx, job.Repository)
	if err != nil {
		return result, err
	}
	defer repository.Close()
	backups, err := repository.Backups(ctx)
	if err != nil {
		return result, err
	}
	user, err := r.server.PostgresUser()
	if err != nil {
		return result, err
	}
	// History files from before the repository had a key need a MAC, or the backup could not be restored.
	if err := wal.AuthenticateHistories(ctx, repository, user, r.server.WALDir()); err != nil {
		return result, fmt.Errorf("timeline history files in the repository: %w", err)
	}
	for _, d := range r.env.Record().Surveys[job.Repository].Damage {
		if err := wal.RepairHistory(ctx, repository, user, r.server.WALDir(), d.Object); err != nil {
			return result, fmt.Errorf("store %s again: %w", d.Object, err)
		}
	}
	entry, exists := backupOfJob(backups, r.env.Repositories.Owner().ClusterID, job)
	taken := basebackup.Result{Entry: entry}
	if !exists {
		taken, err = r.takeBackup(ctx, repository, backups, job, progress)
	}
	if err != nil {
		return result, err
	}
	if err := r.checkOwner(ctx, repository, taken.ID); err != nil {
		return result, err
	}
	// Incomplete backups are deleted last, so that the new backup could reuse their blocks.
	if err := r.deleteIncomplete(ctx, repository); err != nil {
		r.env.Log.Warn().Err(err).Str("repository", job.Repository).
			Msg("could not delete incomplete backups; the next job retries")
	}
	unarchived, err := r.env.Repositories.MarkUnarchived(ctx, job.Repository, repository)
	if len(unarchived) > 0 {
		r.env.Log.Info().Strs("backups", unarchived).Msg("these backups precede the archive, and can be restored only to their end")
	}
	if err != nil {
		r.env.Log.Warn().Err(err).Str("repository", job.Repository).
			Msg("could not mark the backups that precede the archive; the next backup retries")
	}
	reencryptErr := wal.ReencryptHistories(ctx, repository)
	result = r.backupResult(taken)
	result.Warning = extendLocks(ctx, repository, progress)
	if reencryptErr != nil {
		result.Warning = strings.TrimPrefix(fmt.Sprintf("%s; could not re-encrypt the timeline history files with the "+
			"new key: %v; keep the old key file, because restores need it", result.Warning, reencryptErr), "; ")
	}
	result.Catalog, err = repositories.CatalogOf(ctx, repository)
	return result, err
}

// findPublishedTimeout is short because a cancellation and the shutdown of ramd wait for findPublished.
const findPublishedTimeout = 5 * time.Second

// findPublished returns the result of a canceled backup job whose backup was already published. The repository lists
// such a backup, so the job has succeeded. It reports false if there is no such backup, or if that is unknown.
func (r Runner) findPublished(ctx context.Context, job state.Job, progress Progress) (state.JobResult, bool) {
	ctx, cancel := context.WithTimeout(backup.WithoutRetry(context.WithoutCancel(ctx)), findPublishedTimeout)
	defer cancel()
	repository, err := r.env.Repositories.Open(ctx, job.Repository)
	if err != nil {
		return state.JobResult{}, false
	}
	defer repository.Close()
	backups, err := repository.Backups(ctx)
	entry, exists := backupOfJob(backups, r.env.Repositories.Owner().ClusterID, job)
	if err != nil || !exists || r.checkOwner(ctx, repository, entry.ID) != nil {
		return state.JobResult{}, false
	}
	result := r.backupResult(basebackup.Result{Entry: entry})
	result.Catalog, err = repositories.CatalogOf(ctx, repository)
	result.Warning = extendLocks(ctx, repository, progress)
	return result, err == nil
}

// backupResult returns the result of a backup job, without the catalog.
func (r Runner) backupResult(b basebackup.Result) state.JobResult {
	result := state.JobResult{
		Backup: b.ID, LSN: b.StopLSN, Timeline: b.Timeline, Method: string(b.Method),
		Size: pg.Bytes(b.Size), Stored: pg.Bytes(b.Stored), Added: pg.Bytes(b.Added),
	}
	result.Text = fmt.Sprintf("%s, %s stored as %s (%s)", b.ID, result.Size.Human(), result.Added.Human(),
		state.DescribeMethod(result.Method))
	// A fallback needs no explanation if the spec disables WAL summaries.
	if b.Fallback != "" && pgconf.Summarizes(r.latest.Assignment()) {
		result.Text += "; all pages were read instead of using WAL summaries: " + b.Fallback
	}
	return result
}

// backupOfJob returns the backup that an earlier ramd took for this job but did not report before it was killed. The
// cluster ID and the start time must match too, because job numbers restart in a rebuilt cluster and may repeat in a
// recovered one.
func backupOfJob(backups []backup.Entry, clusterID string, job state.Job) (backup.Entry, bool) {
	i := slices.IndexFunc(backups, func(e backup.Entry) bool {
		sameJob := e.ClusterID == clusterID && e.Job == job.ID && e.Name == job.Name
		isUsable := e.Damaged == "" && !e.Unauthenticated
		return sameJob && isUsable && e.Started.After(job.Started.Add(-time.Minute))
	})
	if i < 0 {
		return backup.Entry{}, false
	}
	return backups[i], true
}

func (r Runner) takeBackup(
	ctx context.Context, repository *backup.Repository, existing []backup.Entry, job state.Job, progress Progress,
) (basebackup.Result, error) {
	inst, err := r.server.Instance(ctx)
	if err != nil {
		return basebackup.Result{}, err
	}
	rec := r.env.Record()
	node, _ := rec.Spec.Node(r.env.Node)
	request := basebackup.Request{
		Server: inst, Name: job.Name, Existing: existing, Full: job.Full,
		SummariesRequested: rec.Spec.Parameter(node, pgconf.SummarizeSetting) != "",
		Options: take.Options{
			Repository: repository, Cluster: rec.Cluster, ClusterID: r.env.Repositories.Owner().ClusterID,
			Node: r.env.Node, By: job.By, Job: job.ID, SystemID: rec.SystemID,
			MaxRate: job.MaxRate, Workers: r.env.Workers(),
			Progress: progress.In("backing up"), Logger: r.env.Log,
		},
	}
	if a := r.latest.Assignment(); a.Role() == state.RoleStandby && a.Upstream() != nil {
		request.Primary = r.env.PrimaryConninfo(a)
	}
	if rec.Surveys[job.Repository].NeedsBackup {
		// The backup of an idle standby could otherwise end within the damaged WAL.
		request.Earliest = r.latest.Observation().Server.LSN
	}
	return request.Take(ctx)
}

// checkOwner returns an error unless a new backup is in the repository of this cluster. If the repository's file system
// was unmounted during the backup, the backup was written below the bare mount point, and the next mount would hide it.
func (r Runner) checkOwner(ctx context.Context, repository *backup.Repository, id string) error {
	owner, err := repository.Owner(ctx)
	switch {
	case errors.Is(err, backup.ErrNotFound):
		return errors.New("the repository disappeared while the backup was taken: check that its file system is mounted")
	case err != nil:
		return err
	case owner.ClusterID != r.env.Repositories.Owner().ClusterID:
		return errors.Join(fmt.Errorf("%w: that cluster claimed it while the backup was taken", backup.ErrForeign),
			repository.DeleteBackup(ctx, id))
	}
	return nil
}

// deleteIncomplete deletes the leftovers of interrupted backups. None can still be in progress, because the job holds
// state.LockCatalog.
func (r Runner) deleteIncomplete(ctx context.Context, repository *backup.Repository) error {
	deleted, err := repository.DeleteIncomplete(ctx)
	for _, id := range deleted {
		r.env.Log.Info().Str("backup", id).Msg("deleted an incomplete backup")
	}
	return err
}

// prune deletes the backups of the job, and then the WAL that no remaining backup needs.
func (r Runner) prune(ctx context.Context, job state.Job, progress Progress) (state.JobResult, error) {
	var result state.JobResult
	repository, err := r.env.Repositories.OpenForWriting(ctx, job.Repository)
	if err != nil {
		return result, err
	}
	defer repository.Close()
	// This omits the backups that are still to be kept, which the leader's catalog may not show.
	job.Delete, result.Warning, err = r.prepareDeletion(ctx, repository, job)
	if err != nil {
		return result, err
	}
	for i, id := range job.Delete {
		progress(fmt.Sprintf("deleting %d of %d backups", i+1, len(job.Delete)), 0, 0)
		system, err := repositories.Locate(ctx, repository, id)
		if err != nil {
			return result, err
		}
		// A missing backup was deleted manually, or by a job that was killed before it could report.
		if err := system.RemoveBackup(ctx, id); err != nil && !errors.Is(err, backup.ErrNotFound) {
			return result, err
		}
		result.Deleted = append(result.Deleted, id)
	}
	progress("deleting WAL", 0, 0)
	// A repository has a separate part for each system identifier, and a major upgrade adds one.
	systems, err := repository.Systems(ctx)
	if err != nil {
		return result, err
	}
	var expired wal.Expired
	for _, system := range systems {
		e, err := r.deleteUnneeded(ctx, job.Repository, system)
		if err != nil {
			return result, err
		}
		expired.Objects += e.Objects
		expired.Awaited += e.Awaited
		expired.Unreadable = cmp.Or(expired.Unreadable, e.Unreadable)
	}
	if expired.Awaited > 0 {
		result.Warning = strings.TrimPrefix(fmt.Sprintf("%s; the repository keeps %s that no backup needs, because a "+
			"further destination lacks that WAL: see ramctrl status", result.Warning, state.Count(expired.Awaited, "file")), "; ")
	}
	result.Segments = expired.Objects
	result.Text = fmt.Sprintf("%s, and %s that no remaining backup needs", strings.Join(result.Deleted, ", "),
		state.Count(expired.Objects, "WAL file"))
	if len(result.Deleted) == 0 {
		result.Text = state.Count(expired.Objects, "file")
	}
	if expired.Unreadable != "" {
		result.Text += fmt.Sprintf("; WAL of a timeline is kept until all older backups have expired, "+
			"because its history cannot be read (%s)", expired.Unreadable)
	}
	result.Catalog, err = repositories.CatalogOf(ctx, repository)
	return result, err
}

// deleteUnneeded deletes the objects of one system that none of its backups needs. The WAL of a previous system is
// deleted with the last backup that needs it. Otherwise the archive's repository keeps the WAL that a destination lacks.
func (r Runner) deleteUnneeded(ctx context.Context, repository string, system *backup.Repository) (wal.Expired, error) {
	if err := r.deleteIncomplete(ctx, system); err != nil {
		return wal.Expired{}, err
	}
	if err := system.DeleteUnusedPacks(ctx); err != nil {
		return wal.Expired{}, err
	}
	remaining, err := system.Backups(ctx)
	if err != nil {
		return wal.Expired{}, err
	}
	// A standalone backup is kept without the WAL that follows it.
	needsWAL := func(e backup.Entry) bool { return !e.Retention.Standalone }
	if !slices.ContainsFunc(remaining, needsWAL) && system.SystemID() != r.env.Record().SystemID {
		return wal.ExpireAll(ctx, system)
	}
	var destinations []wal.Destination
	rec := r.env.Record()
	for _, d := range rec.DestinationsServedBy(state.RepositoryURL(rec.Spec, repository)) {
		destinations = append(destinations, wal.Destination(d))
	}
	return wal.Expire(ctx, system, remaining, destinations...)
}
