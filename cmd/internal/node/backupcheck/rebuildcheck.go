package backupcheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

// rebuildCheckTimeout limits one check.
const rebuildCheckTimeout = 5 * time.Minute

// rebuildCheck is the result of checkRebuild.
type rebuildCheck struct {
	subject string // identifies the repository, its key, the latest job and the timeline
	problem *state.RebuildProblem
	next    time.Time // time of the next check
	// unavailable is set if the repository could not be listed. That is a problem only if it happens twice in a row.
	unavailable bool
}

// checkRebuild checks on the primary whether a new cluster could be restored to the WAL that has been archived, unless
// the previous result is still valid. It keeps that result while the history file of a new timeline is waiting,
// because state.ArchiveReport shows a backlog.
func (b *Checker) checkRebuild(ctx context.Context, before rebuildCheck) rebuildCheck {
	rec, host := b.env.Record(), b.latest.Observation()
	isPrimary := rec.Primary == b.env.Node && host.Server.State == pg.ServerRunning && !host.Server.Recovery
	archives := rec.Spec != nil && rec.Spec.Archive != nil
	if !isPrimary || !archives || rec.SystemID != host.Data.SystemID {
		return rebuildCheck{}
	}
	block, _ := b.env.Repositories.Find(rec.Spec.Archive.Repository)
	subject := fmt.Sprint(block.URL, repositories.KeyFileVersion(block), rec.LastOperation, len(rec.ActiveJobs()),
		rec.SystemID, host.Server.Timeline)
	pruning := rec.LockedBy(state.LockBackups) != nil
	stillValid := subject == before.subject && time.Now().Before(before.next)
	if pruning || host.Data.SegmentSize == 0 || stillValid {
		return before
	}
	user, err := b.server.PostgresUser()
	if err != nil {
		return before
	}
	archived, err := wal.ArchivedUpTo(user, b.server.WALDir(), host.Server.LSN, int64(host.Data.SegmentSize))
	if err != nil || archived == 0 {
		return before
	}
	ctx, cancel := context.WithTimeout(ctx, rebuildCheckTimeout)
	defer cancel()
	err = b.checkRepository(ctx, block.Name, host.Server.Timeline, archived)
	interval := repositories.ListInterval(block)
	if err == nil {
		return rebuildCheck{subject: subject, next: time.Now().Add(interval)}
	}
	now := rebuildCheck{
		subject: subject, next: time.Now().Add(min(interval, retryBackupAfter)),
		unavailable: ctx.Err() != nil || errors.Is(err, backup.ErrUnavailable),
	}
	switch {
	case b.env.Record().LastOperation != rec.LastOperation: // a job may have deleted objects during the check
		return before
	case now.unavailable && !before.unavailable:
		// A single outage is not reported.
		b.env.Log.Debug().Err(err).Msg("could not check whether the cluster can be rebuilt; retrying")
		now.problem = before.problem
	case errors.Is(err, errOtherSystem) && backups.AwaitsFirstBackup(rec, block.Name):
		// The backup that follows a major upgrade or its rollback is already due or running.
		now.problem = &state.RebuildProblem{Reason: errOtherSystem.Error() + "; ram takes a new one", NoBackup: true}
	default:
		now.problem = &state.RebuildProblem{Reason: err.Error(), NoBackup: errors.Is(err, errNoBackup)}
	}
	return now
}

var (
	errNoBackup    = errors.New("it has no backup yet; take one with ramctrl backup create")
	errOtherSystem = errors.New("its newest backup is from before a major upgrade or its rollback")
)

// checkRepository returns an error unless the backup that a new cluster would choose can be recovered to a position on a
// timeline. It lists the objects of the backup and the WAL, but does not read them.
func (b *Checker) checkRepository(ctx context.Context, name string, timeline pg.Timeline, archived pg.LSN) error {
	const advice = "take a new backup with ramctrl backup create"
	repository, err := b.env.Repositories.Open(ctx, name)
	if err != nil {
		return err
	}
	defer repository.Close()
	entries, err := b.env.Repositories.Backups(ctx, name, repository)
	if err != nil {
		return err
	}
	// A repository has a separate part for each system identifier. newest is the part with the latest backup.
	newest, err := repositories.LocateForNewCluster(ctx, repository, state.RestoreSource{})
	switch {
	case err != nil && len(entries) > 0:
		return err
	case err == nil && newest.SystemID() != repository.SystemID():
		return fmt.Errorf("%w; %s", errOtherSystem, advice)
	case len(entries) == 0:
		return errNoBackup
	}
	// Zero selects the latest timeline in the repository.
	history, err := wal.ReadClusterHistory(ctx, repository, 0)
	if err != nil {
		return err
	}
	entries = repositories.ContinueLatest(entries, history)
	entry, err := repositories.ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{}, history)
	if err != nil {
		return fmt.Errorf("%w; %s", err, advice)
	}
	if err := restore.CheckListed(ctx, repository, entry); err != nil {
		return fmt.Errorf("%w; %s", err, advice)
	}
	window, err := wal.FindRecoveryWindow(ctx, repository, entry)
	switch {
	case err != nil:
		return err
	case window.Timeline < timeline:
		return fmt.Errorf("it lacks WAL file %s; put it back, or %s", timeline.HistoryFileName(), advice)
	case window.To < archived && len(window.Gaps) > 0:
		return fmt.Errorf("it lacks WAL file %s; put it back, or %s", window.Gaps[0], advice)
	case window.To < archived:
		missing := pg.SegmentName(timeline, uint64(window.To)/uint64(entry.SegmentSize), entry.SegmentSize)
		return fmt.Errorf("it lacks the WAL from file %s on, although that was archived; %s", missing, advice)
	}
	return nil
}
