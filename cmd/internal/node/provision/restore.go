package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/agent"
	staging "github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// Restore creates the data directory of a standby or of a new cluster from a backup. For the latter, it recovers the
// backup to the assignment's target. The primary of an existing cluster is restored by staging instead. The error matches
// agent.ErrImpossible if a standby needs another source.
func (pr *Provisioner) Restore(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	err := pr.restore(ctx, inst, a, progress)
	if needsOtherSource(a, err) {
		return agent.Mark(agent.ErrImpossible, err)
	}
	return err
}

// needsOtherSource reports whether the restore of an assignment has failed in a way that only a clone of a server repairs.
func needsOtherSource(a state.Assignment, failure error) bool {
	if a.Role() != state.RoleStandby || !errors.Is(failure, backup.ErrDamaged) {
		return false
	}
	// Otherwise the next attempt chooses another backup.
	return repositories.IsBackupID(a.Restore().Backup)
}

// restore implements Restore.
func (pr *Provisioner) restore(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	secrets, ok := pr.passwords.Secrets()
	if !ok {
		return roles.ErrNoSecrets
	}
	if err := roles.WritePasswordFile(inst, secrets); err != nil {
		return err
	}
	repository, err := pr.openSource(ctx, a)
	if err != nil {
		return err
	}
	defer repository.Close()
	beginsEmpty := false
	if a.Restore().IfExists && a.SystemID == 0 {
		if beginsEmpty, err = hasNoBackup(ctx, a.Restore().Repository, repository); err != nil {
			return err
		}
	}
	if beginsEmpty {
		if err := pr.Init(ctx, inst, a); err != nil {
			return err
		}
		pr.env.Log.Info().Str("repository", a.Restore().Repository).
			Msg("the repository has no backup; initialized an empty cluster")
		return nil
	}
	entry, source, err := pr.chooseBackup(ctx, repository, a)
	if err != nil {
		return err
	}
	a.Data.Source.Restore = &source
	err = pr.restoreBackup(ctx, inst, a, repository, entry, progress)
	pitr.RecordDamage(ctx, &pr.env, source.Repository, entry.ID, err)
	return err
}

// restoreBackup is Restore for the chosen backup.
func (pr *Provisioner) restoreBackup(
	ctx context.Context, inst *instance.Instance, a state.Assignment, repository *backup.Repository, entry backup.Entry,
	progress func(done, total pg.Bytes),
) error {
	target, window, err := pr.findTarget(ctx, repository, entry, a)
	if err != nil {
		return err
	}
	attempt := restoreAttempt{serial: a.Serial, backup: entry.ID, walEnd: window.To}
	if err := pr.recentFailure(attempt); err != nil {
		return err
	}
	minTimeline, err := lowestNewTimeline(ctx, repository, a)
	if err != nil {
		return err
	}
	isCopy, err := pr.restoresCopy(ctx, repository, a)
	if err != nil {
		return err
	}
	source, err := pitr.NewSource(ctx, &pr.env, pr.server, pitr.RestoreService, a.Restore().Repository, repository.SystemID(),
		pitr.NeededSegments(ctx, repository, entry, window, target))
	if err != nil {
		return err
	}
	defer source.Close()
	// With a reason, the replaced data directory is kept permanently. diverged is the WAL that only it has.
	retain, diverged := pr.retainReason(a)
	resumable := ""
	if a.Role() == state.RoleStandby {
		resumable = entry.ID
	}
	recovered, err := inst.Recovery.Restore(ctx, recovery.RestoreOptions{
		Generation: a.Data.Generation, SystemID: a.SystemID, Standby: a.Role() == state.RoleStandby,
		Files: pr.env.InitialConfig(inst, a), Retain: retain, Diverged: diverged, Copy: isCopy, Resumable: resumable,
		Fetch: pitr.FetchBackup(pr.env, inst, repository, entry, tablespacesFor(inst, a.Data.Generation), pr.basis(inst, a), progress),
		CompleteArchive: func(ctx context.Context) {
			if err := pr.completeArchive(ctx, repository, entry, a); err != nil {
				pr.env.Log.Warn().Err(err).Msg("could not make the primary archive its latest WAL; cloning without it")
			}
		},
		RecoveryOptions: recovery.RecoveryOptions{
			Target: target, RestoreCommand: source.RestoreCommand, MinTimeline: minTimeline, BackupEnded: entry.Finished,
			Backup:  pr.recordedID(entry),
			AtLeast: pitr.MinRecoveredLSN(target, entry, window), Buffers: pitr.Buffers(&pr.env, entry, window.To),
			Progress: func(p recovery.RecoveryProgress) {
				pr.RestoreStalls.Record(p)
				pr.env.Log.Debug().Str("phase", p.Phase).Stringer("lsn", p.LSN).
					Msg("restoring PostgreSQL from a backup")
			},
		},
	})
	err = explainGap(source.Explain(err), window)
	if errors.Is(err, recovery.ErrTarget) {
		pr.lastFailedRestore = failedRestore{attempt, time.Now(), err}
	}
	if err != nil {
		return err
	}
	pr.env.Log.Info().Str("backup", entry.ID).Stringer("lsn", recovered.LSN).Uint32("timeline", uint32(recovered.Timeline)).
		Time("last_commit", recovered.Time).Msg("restored PostgreSQL from a backup")
	return nil
}

// completeArchive makes the primary of a standby's assignment complete its WAL segment, and waits for the archive.
func (pr *Provisioner) completeArchive(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, a state.Assignment,
) error {
	secrets, ok := pr.passwords.Secrets()
	if !ok {
		return roles.ErrNoSecrets
	}
	if a.Upstream() == nil {
		return errors.New("the cluster has no primary")
	}
	end, err := standby.SwitchPrimaryWAL(ctx, a.Server.Version, pr.env.PrimaryConninfo(a), secrets.Superuser)
	if err != nil {
		return err
	}
	return pitr.AwaitArchivedWAL(ctx, repository, entry, state.RestoreSource{ArchivedUpTo: end})
}

// backupIDFormat is the first format in which a restored directory records its backup.
const backupIDFormat = 8

// recordedID returns recovery.RecoveryOptions.Backup, which is empty while an earlier ramd may have to read the result.
func (pr *Provisioner) recordedID(entry backup.Entry) string {
	if pr.env.Record().Format < backupIDFormat {
		return ""
	}
	return entry.ID
}

// findTarget waits for the WAL that an assignment needs, and returns the results of pitr.ResolveTarget.
func (pr *Provisioner) findTarget(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, a state.Assignment,
) (recovery.Target, wal.RecoveryWindow, error) {
	if err := pitr.AwaitArchivedWAL(ctx, repository, entry, *a.Restore()); err != nil {
		return recovery.Target{}, wal.RecoveryWindow{}, err
	}
	if err := checkGaps(ctx, repository, entry, a); err != nil {
		return recovery.Target{}, wal.RecoveryWindow{}, err
	}
	if warning := repositories.VerificationWarning(entry); warning != "" {
		pr.env.Log.Warn().Str("problem", warning).Msg("restoring a backup that failed its verification")
	}
	return pitr.ResolveTarget(ctx, &pr.env, repository, entry, *a.Restore())
}

// explainGap adds the first gap in the archive to the error for a target that was not reached.
func explainGap(err error, window wal.RecoveryWindow) error {
	if errors.Is(err, recovery.ErrTarget) && len(window.Gaps) > 0 {
		return fmt.Errorf("the archive lacks WAL file %s: %w", window.Gaps[0], err)
	}
	return err
}

// checkGaps returns an error if the restore of a primary to the end of the archive would stop at a gap that was not
// accepted. PostgreSQL takes a missing file for the end of the WAL. A standby can stream the rest.
func checkGaps(ctx context.Context, repository *backup.Repository, entry backup.Entry, a state.Assignment) error {
	// With a recovery target, PostgreSQL itself fails if the WAL ends before that target.
	if a.Role() == state.RoleStandby || a.Restore().Target != (state.RecoveryTarget{}) {
		return nil
	}
	// The sender's position is not used: this restore ends with the WAL that the repository has now.
	uploads := wal.Uploads{Wait: wal.UploadWait, Accepted: a.Restore().AcceptGap}
	window, err := wal.FindRecoveryWindowOn(ctx, repository, entry, 0, uploads)
	if err != nil {
		return fmt.Errorf("find the end of the WAL in the repository: %w", err)
	}
	switch err := window.CheckGaps(a.Restore().AcceptGap); {
	case err == nil && len(window.Gaps) == 0 && !repositories.IsBackupID(a.Restore().Backup):
		// The backup was chosen automatically, possibly in place of a later one that is unusable.
		return checkSkippedBackup(ctx, repository, entry, window)
	case err == nil:
		return nil
	case a.SystemID == 0:
		return fmt.Errorf("%w, or accept the loss with accept_gap = %q in the restore block", err, window.Gaps[0].First)
	default:
		return fmt.Errorf("%w, or repeat the restore with --accept-gap %s", err, window.Gaps[0].First)
	}
}

// checkSkippedBackup returns an error if the latest backup is unusable, and the WAL after the chosen one ends before it.
func checkSkippedBackup(
	ctx context.Context, repository *backup.Repository, chosen backup.Entry, window wal.RecoveryWindow,
) error {
	entries, err := repository.Backups(ctx)
	if err != nil {
		return err
	}
	latest, err := repositories.LatestBackup(entries, repositories.HistoryOf(ctx, repository))
	if err != nil {
		return err
	}
	if latest.Damaged == "" && latest.RestoreError() == "" {
		return nil
	}
	// A damaged catalog entry has a time, but no position.
	endsBeforeItsTime := latest.Damaged != "" && window.Until.Before(latest.Started)
	if window.To < latest.StopLSN || endsBeforeItsTime {
		return fmt.Errorf("the latest backup, %s, is damaged, and the archive ends before it; accept the loss of the "+
			"commits after LSN %s with backup = %q in the restore block", latest.ID, window.To, chosen.ID)
	}
	return nil
}

// restoresCopy reports whether an assignment restores the data of another cluster. A new cluster cannot determine
// whether that cluster is gone, so a rebuild counts too.
func (pr *Provisioner) restoresCopy(
	ctx context.Context, repository *backup.Repository, a state.Assignment,
) (bool, error) {
	if a.SystemID == 0 {
		return true, nil
	}
	owner, err := repository.Owner(ctx)
	return owner.ClusterID != pr.env.Repositories.Owner().ClusterID, err
}

// recentFailure returns the error of the last restore if attempt would only repeat it, and otherwise nil.
func (pr *Provisioner) recentFailure(attempt restoreAttempt) error {
	if pr.lastFailedRestore.restoreAttempt != attempt || time.Since(pr.lastFailedRestore.at) >= retryRestoreAfter {
		return nil
	}
	pr.env.Log.Info().
		Msg("did not repeat the restore: it cannot reach its target, because the repository has no more WAL than " +
			"at the last attempt")
	return pr.lastFailedRestore.err
}

// lowestNewTimeline returns the lowest timeline that a restore may create. A new cluster may later claim the repository,
// so it must not reuse the repository's timelines.
func lowestNewTimeline(ctx context.Context, repository *backup.Repository, a state.Assignment) (pg.Timeline, error) {
	if a.SystemID != 0 {
		return 0, nil // a standby creates none
	}
	return wal.NextTimeline(ctx, repository)
}

// openSource opens the repository from which an assignment is restored. A repository keeps separate backups for each
// PostgreSQL system identifier, and the result covers only one identifier. For a node of an existing cluster, it is the
// cluster's own, unless the assignment names a backup with another identifier. chooseBackup rejects such a backup.
func (pr *Provisioner) openSource(ctx context.Context, a state.Assignment) (*backup.Repository, error) {
	from := pr.env.Repositories
	from.System = a.SystemID
	repository, err := from.Open(ctx, a.Restore().Repository)
	if err != nil {
		return nil, err
	}
	var source *backup.Repository
	if a.SystemID == 0 {
		source, err = repositories.LocateForNewCluster(ctx, repository, *a.Restore())
	} else {
		source, err = repositories.Locate(ctx, repository, a.Restore().Backup)
	}
	if err != nil {
		repository.Close()
	}
	return source, err
}

// hasNoBackup reports whether the named repository has no backup, not even a damaged one. It returns an error if that
// is unknown.
func hasNoBackup(ctx context.Context, name string, repository *backup.Repository) (bool, error) {
	if _, err := repository.Owner(ctx); errors.Is(err, backup.ErrNotFound) {
		// Without an owner, there is no catalog.
		err := repositories.CheckUnused(ctx, name, repository)
		return err == nil, err
	}
	catalog, err := repositories.CatalogOf(ctx, repository)
	if err != nil {
		return false, err
	}
	return len(catalog.Backups) == 0, nil
}

// chooseBackup returns the backup that the assignment names, or the newest one from which the target can be reached,
// and the assignment's restore source for it.
func (pr *Provisioner) chooseBackup(
	ctx context.Context, repository *backup.Repository, a state.Assignment,
) (entry backup.Entry, source state.RestoreSource, err error) {
	source = *a.Restore()
	if a.SystemID == 0 {
		entry, source, err = repositories.ChooseForCopy(ctx, repository, pr.env.Record(), source)
		return entry, source, cmp.Or(err, checkSuitable(entry, a))
	}
	entries, err := repository.Backups(ctx)
	if err != nil {
		return entry, source, err
	}
	// For an existing cluster, the leader has already chosen the timeline. A named backup can be restored even if the
	// history of the latest one cannot be read.
	history, err := wal.ReadClusterHistory(ctx, repository, 0)
	if err != nil && !repositories.IsBackupID(source.Backup) {
		return entry, source, err
	}
	entry, err = repositories.ChooseBackup(entries, source.Backup, source.Target, history)
	if named, _ := repositories.FindBackup(entries, source.Backup, history); err != nil && named.Damaged != "" {
		return entry, source, agent.Mark(backup.ErrDamaged, err)
	}
	return entry, source, cmp.Or(err, checkSuitable(entry, a))
}

// checkSuitable returns an error if an assignment must not be restored from a backup.
func checkSuitable(entry backup.Entry, a state.Assignment) error {
	switch {
	case a.Role() == state.RoleStandby && entry.RestoreError() != "":
		return agent.Mark(backup.ErrDamaged, fmt.Errorf("backup %s could not be restored when it was verified (%s): "+
			"choose another one, or clone the node from the primary", entry.ID, entry.RestoreError()))
	case a.SystemID != 0 && entry.SystemID != a.SystemID:
		return repositories.OtherSystemError(entry)
	case entry.Version != a.Server.Version:
		return fmt.Errorf("backup %s is of PostgreSQL %d, but the spec has version %d: "+
			"set version = %d in the spec, or choose another backup",
			entry.ID, entry.Version, a.Server.Version, entry.Version)
	}
	return nil
}

// restoreAttempt identifies a restore. If its target was not in the repository's WAL, repeating it would fetch the
// whole backup and fail again. A new restore request by an operator has a different serial.
type restoreAttempt struct {
	serial uint64
	backup string
	walEnd pg.LSN // the end of the WAL in the repository
}

type failedRestore struct {
	restoreAttempt
	at  time.Time
	err error
}

// retryRestoreAfter is the delay before a failed restore is retried even without new WAL in the repository, because a
// damaged file may have been replaced.
const retryRestoreAfter = 30 * time.Minute

// tablespacesFor puts each tablespace in its original location, or next to that location if a retained data directory
// still uses it.
func tablespacesFor(inst *instance.Instance, generation uint64) pitr.TablespaceMapper {
	return func(string) func(backup.Tablespace) string {
		place := inst.Data.Tablespaces.Locator(generation)
		return func(t backup.Tablespace) string { return place(t.Location) }
	}
}

// CheckRestore returns the reason why this node could not restore the backup that an assignment names, or an empty
// string. It changes nothing, and serves to avoid stopping a server for an unusable backup. If the assignment names
// none, CheckRestore checks that the data directory can be replaced or, for another node's assignment, cloned.
func (pr *Provisioner) CheckRestore(ctx context.Context, a state.Assignment) (reason string) {
	err := pr.checkRestore(ctx, a)
	if err == nil || ctx.Err() != nil {
		return "" // a canceled check does not show that the restore would fail
	}
	return err.Error()
}

func (pr *Provisioner) checkRestore(ctx context.Context, a state.Assignment) error {
	if a.Restore() == nil && a.Node != pr.env.Node {
		return pr.checkAsSource(ctx)
	}
	if a.Restore() == nil {
		return pr.checkLocation(a.Server)
	}
	repository, err := pr.openSource(ctx, a)
	if err != nil {
		return err
	}
	defer repository.Close()
	entry, _, err := pr.chooseBackup(ctx, repository, a)
	if err != nil {
		return err
	}
	if err := restore.Check(ctx, repository, entry); err != nil {
		return err
	}
	if err := pr.checkSpaceFor(entry, a); err != nil {
		return err
	}
	if a.Role() == state.RoleStandby {
		return nil
	}
	return pr.checkTablespaces(ctx, repository, entry, *a.Restore())
}

// checkSpaceFor is checkSpace before a restore has been requested.
func (pr *Provisioner) checkSpaceFor(entry backup.Entry, a state.Assignment) error {
	err := checkSpace(entry, pr.env.DataDirOf(a.Server), a.Server.WALDir)
	if err == nil {
		return nil
	}
	rec := pr.env.Record()
	restoresCluster := a.Role() == state.RolePrimary
	if _, staged := staging.Uncommitted(rec); staged && restoresCluster {
		// The check is for a new target of that restore, whose copy already occupies its space.
		return nil
	}
	verification := rec.VerificationOn(pr.env.Node)
	if verification == nil {
		return err
	}
	if restoresCluster {
		// The restore displaces the verification, and then checks the space again.
		return nil
	}
	return fmt.Errorf("%w; %s uses that disk: wait for it, or run ramctrl operation cancel %d",
		err, verification.Title(), verification.ID)
}

// checkSpace returns disks.ErrNearlyFull if a backup does not fit beside the data directory dir, or its WAL not in
// walDir, which may be empty. The fetch checks their sum if they share a file system.
func checkSpace(entry backup.Entry, dir, walDir string) error {
	check := func(needed pg.Bytes, dir string) error {
		if free := disks.SpareSpace(dir); needed > free {
			return fmt.Errorf("backup %s needs %s beside the present data in %s, and %s are available: %w",
				entry.ID, needed.Human(), dir, free.Human(), disks.ErrNearlyFull)
		}
		return nil
	}
	if walDir == "" {
		return check(restore.DataDirSize(entry), dir)
	}
	walSize := pg.Bytes(entry.StopLSN - entry.StartLSN)
	return errors.Join(check(restore.DataDirSize(entry)-walSize, dir), check(walSize, walDir))
}
