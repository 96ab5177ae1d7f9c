package operator

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// catalog opens repositories, and finds the backups in them and the targets that those can reach. It changes nothing.
type catalog struct {
	store        statestore.Store
	leader       Observer
	repositories repositories.Set
}

// namedRepository is an open repository with the name of its block in the spec.
type namedRepository struct {
	*backup.Repository
	name string
}

// openRepository opens a repository for reading, or returns an API error. The name may be empty if the spec has only
// one repository.
func (c *catalog) openRepository(ctx context.Context, name string) (namedRepository, error) {
	block, err := c.repositories.Find(name)
	if err != nil {
		return namedRepository{}, badRequest(err)
	}
	repository, err := c.repositories.Open(ctx, block.Name)
	if err != nil {
		return namedRepository{}, unavailable(err)
	}
	return namedRepository{repository, block.Name}, nil
}

// openSystemOf is like openRepository, but opens the system that contains a backup; see repositories.Locate.
func (c *catalog) openSystemOf(ctx context.Context, name, id string) (namedRepository, error) {
	repository, err := c.openRepository(ctx, name)
	if err != nil {
		return namedRepository{}, err
	}
	system, err := repositories.Locate(ctx, repository.Repository, id)
	if err != nil {
		repository.Close()
		return namedRepository{}, unavailable(err)
	}
	return namedRepository{system, repository.name}, nil
}

// listBackups returns the backups of all systems. One that has lost an object is invalid, whatever an earlier verification
// has found.
func (c *catalog) listBackups(ctx context.Context, repository namedRepository) ([]repositories.Listed, error) {
	listed, err := c.repositories.List(ctx, repository.name, repository.Repository)
	if err != nil || len(listed) == 0 {
		return nil, err
	}
	systems, err := repository.Systems(ctx)
	if err != nil {
		return nil, unavailable(err)
	}
	for _, system := range systems {
		entries := make([]backup.Entry, len(listed)) // those of other systems stay empty, and need no objects
		for i, e := range listed {
			if e.SystemID == system.SystemID() {
				entries[i] = e.Entry
			}
		}
		if err := restore.MarkIncomplete(ctx, system, entries); err != nil {
			return nil, unavailable(err)
		}
		for i, e := range entries {
			listed[i].Verification = cmp.Or(e.Verification, listed[i].Verification)
		}
	}
	return listed, nil
}

// findBackup returns the backup with an ID or a name, or the latest one.
func (c *catalog) findBackup(ctx context.Context, repository namedRepository, id string) (backup.Entry, error) {
	entries, err := c.repositories.Backups(ctx, repository.name, repository.Repository)
	if err != nil {
		return backup.Entry{}, err
	}
	history := repositories.HistoryOf(ctx, repository.Repository)
	// id is empty or "latest".
	if !repositories.IsBackupID(id) {
		e, err := repositories.LatestBackup(entries, history)
		if err != nil {
			return e, api.Errorf(http.StatusNotFound, "%s", err)
		}
		return e, nil
	}
	if e, ok := repositories.FindBackup(entries, id, history); ok {
		return e, nil
	}
	return backup.Entry{}, errNoBackup(id)
}

func errNoBackup(id string) error {
	return api.Errorf(http.StatusNotFound, "there is no backup %q: see ramctrl backup list", id)
}

func (c *catalog) backupInfo(repository string, e backup.Entry, history wal.ClusterHistory) api.BackupInfo {
	info := api.BackupInfo{
		CatalogBackup: repositories.CatalogEntry(e, history).RelativeTo(c.store.Record()),
		Repository:    repository, Cluster: e.Cluster, Role: e.Role, Version: e.ServerVersion,
		Compression: e.Compression, Encrypted: e.Encrypted, Parts: e.PackCount, By: e.By,
		Parent: e.Parent,
	}
	if v := e.Verification; v != nil {
		info.Verification = &api.BackupVerification{
			At: v.At, Node: v.Node, OK: v.OK, Error: v.Error, Took: v.Took, LSN: v.RestoredLSN, Timeline: v.Timeline,
			Pages: v.Pages, Indexes: v.Indexes,
		}
	}
	return info
}

// chooseBackup returns the backup for a restore or an extraction, after it has checked that the repository lists the
// WAL from there to the target.
func (c *catalog) chooseBackup(
	ctx context.Context, rec *state.Record, repository namedRepository, r api.RestoreRequest,
) (chosenBackup, error) {
	entries, err := c.repositories.Backups(ctx, repository.name, repository.Repository)
	if err != nil {
		return chosenBackup{}, err
	}
	if err := restore.MarkIncomplete(ctx, repository.Repository, entries); err != nil {
		return chosenBackup{}, unavailable(err)
	}
	target, err := resolveRestorePoint(rec, r.Target)
	if err != nil {
		return chosenBackup{}, err
	}
	branch, err := repositories.BranchOf(ctx, repository.Repository, entries, rec, r.Target)
	// If the repository has no backup, ChooseBackup returns the better error.
	if err != nil && len(entries) > 0 && needsTimelines(r) {
		return chosenBackup{}, err
	}
	entry, err := repositories.ChooseBackup(entries, r.Backup, target, branch.ClusterHistory)
	if err != nil {
		return chosenBackup{}, backupUnusable(explainNoBackup(ctx, repository.Repository, r, err))
	}
	if entry.SystemID != rec.SystemID {
		return chosenBackup{}, backupUnusable(repositories.OtherSystemError(entry))
	}

	chosen := chosenBackup{entry: entry}
	chosen.warn(repositories.VerificationWarning(entry))
	if entry.Retention.Standalone {
		// Retention no longer keeps the WAL after this backup, so the backup can be restored only to its end.
		chosen.window = recoveryRange(entry, wal.RecoveryWindow{})
		return chosen, nil
	}
	if err := branch.CheckBackup(entry, r.Target); err != nil {
		return chosenBackup{}, backupUnusable(err)
	}
	chosen.timeline = branch.Abandoned
	chosen.abandoned = chosen.timeline != 0 || !branch.ReachableFrom(entry.Timeline, entry.StopLSN)
	if err := c.findWAL(ctx, rec, repository, r, target, &chosen); err != nil {
		return chosenBackup{}, err
	}
	return chosen, nil
}

// backupUnusable returns the API error for a request that no backup can satisfy.
func backupUnusable(err error) error { return api.Conflictf(state.CodeBackupUnusable, "%s", err) }

// resolveRestorePoint replaces a restore point with its LSN, and returns any other target unchanged.
func resolveRestorePoint(rec *state.Record, target state.RecoveryTarget) (state.RecoveryTarget, error) {
	if target.RestorePoint == "" {
		return target, nil
	}
	point, ok := rec.FindRestorePoint(target.RestorePoint)
	if !ok {
		return target, backupUnusable(fmt.Errorf("ram has written no restore point %q, or only before a major upgrade: "+
			"see ramctrl events for the names; for one that was written in SQL give its LSN (--to-lsn)", target.RestorePoint))
	}
	return state.RecoveryTarget{LSN: point.LSN}, nil
}

// needsTimelines reports whether the backup for a request cannot be chosen without the repository's timelines.
func needsTimelines(r api.RestoreRequest) bool {
	if r.Target.IsMoment() {
		return true // the moment may be on an abandoned timeline
	}
	// The latest backup is the newest one that is not on an abandoned timeline.
	return !repositories.IsBackupID(r.Backup)
}

// findWAL adds the archived WAL that follows the chosen backup, and returns an error if that WAL does not lead to the
// target. target is that of the request, with an LSN in place of a restore point.
func (c *catalog) findWAL(
	ctx context.Context, rec *state.Record, repository namedRepository, r api.RestoreRequest, target state.RecoveryTarget,
	chosen *chosenBackup,
) error {
	if toEndOfWAL := target == (state.RecoveryTarget{}); toEndOfWAL {
		// A repository that only receives copies of the archive may lack the latest WAL.
		primary := c.leader.Observed().Nodes[rec.Primary].Report
		chosen.warn(copyWarning(rec.Spec, primary.Archive, repository.name))
	}
	uploads, problem := c.uploadsTo(ctx, rec, repository.name)
	chosen.warn(problem)
	uploads.Accepted = r.AcceptGap
	if target.Immediate {
		uploads.Wait = 0 // the backup has all the WAL that its end needs
	}
	if chosen.timeline != 0 {
		uploads = wal.Uploads{} // the primary writes to another timeline, even if the repository does not show that yet
	}
	found, err := wal.FindRecoveryWindowOn(ctx, repository.Repository, chosen.entry, chosen.timeline, uploads)
	if err != nil && !target.Immediate {
		return backupUnusable(err)
	}
	chosen.window = recoveryRange(chosen.entry, found)

	// An LSN beyond the archive is reachable only if the primary has already written it.
	written := c.writtenLSN(ctx, r.Target.LSN)
	if r.Target.LSN > max(written, chosen.window.To) {
		return backupUnusable(fmt.Errorf("%s cannot be reached: the primary has written WAL to LSN %s so far",
			r.Target, written))
	}
	if reason := unreachable(target, chosen.window, time.Now()); reason != "" {
		return chosen.rejection(reason)
	}
	if !target.Immediate {
		chosen.archived = found
		chosen.goal = wal.Target{LSN: target.LSN, Time: target.Time}
	}
	return nil
}

// explainNoBackup returns a more specific error if a backup with another system identifier could reach the target.
// Otherwise it returns cause, the error of ChooseBackup.
func explainNoBackup(ctx context.Context, own *backup.Repository, r api.RestoreRequest, cause error) error {
	other, err := repositories.LocateForNewCluster(ctx, own, state.RestoreSource{Backup: r.Backup, Target: r.Target})
	if err != nil || other.SystemID() == own.SystemID() {
		return cause
	}
	if r.Target.RestorePoint != "" {
		return cause // a known restore point belongs to the cluster's own system
	}
	entries, err := other.Backups(ctx)
	if err != nil {
		return cause
	}
	entry, err := repositories.ChooseBackup(entries, r.Backup, r.Target, repositories.HistoryOf(ctx, other))
	if err != nil {
		return cause
	}
	return repositories.OtherSystemError(entry)
}

// writtenLSN returns the position up to which the primary has written WAL. Reports lag slightly, so writtenLSN waits
// briefly for a report whose position has reached least. A primary that is not running may have written more than it
// reported, so in that case the result is never below least.
func (c *catalog) writtenLSN(ctx context.Context, least pg.LSN) pg.LSN {
	var written pg.LSN
	await(ctx, c.leader, 3*time.Second, func(obs state.Observed) bool {
		primary := obs.Nodes[c.store.Record().Primary]
		written = primary.Report.Server.LSN
		if !primary.Running() || primary.Report.Server.Recovery {
			written = max(written, least)
		}
		return written >= least
	})
	return written
}

// archiveOf reports whether the primary is running and archives its WAL to the repository, and returns its archive
// report, which may be nil. For a restore, such a primary commits a transaction and archives its
// remaining WAL. Everything up to that moment can then be restored, unless its archiving fails.
func (c *catalog) archiveOf(rec *state.Record, repository string) (report *state.ArchiveReport, archives bool) {
	if !repositories.IsArchive(rec, repository) {
		return nil, false
	}
	if !rec.Admits(state.ToPlan) {
		// A failover or a release is in progress, or an operation has stopped the servers.
		return nil, false
	}
	primary := c.leader.Observed().Nodes[rec.Primary]
	if !primary.Running() {
		return nil, false
	}
	return primary.Report.Archive, true
}

// uploadsTo describes the WAL that the cluster is sending to a repository, and must be called before that is listed.
// problem is the reason why the primary cannot extend the archive to the present, or empty.
func (c *catalog) uploadsTo(ctx context.Context, rec *state.Record, repository string) (_ wal.Uploads, problem string) {
	uploads := c.repositories.KnownUploads(ctx, repository)
	report, archives := c.archiveOf(rec, repository)
	if !archives {
		return uploads, ""
	}
	uploads.Archiver = wal.ArchiverWorks
	if report == nil {
		return uploads, ""
	}
	uploads.Last = report.Last
	if report.Backlog == 0 || report.Failure == "" {
		return uploads, ""
	}
	uploads.Archiver = wal.ArchiverFails
	return uploads, fmt.Sprintf("WAL archiving fails, so a restore cannot use the primary's latest WAL (%s waiting): %s",
		state.Count(report.Backlog, "file"), report.Failure)
}
