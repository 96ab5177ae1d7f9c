package pitr

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/state"
)

// archiveTimeout is how long a restore waits for the old primary to archive more of its last WAL.
const archiveTimeout = time.Minute

// AwaitArchivedWAL waits until the repository has the WAL that the primary had written when the restore was requested.
// After archiveTimeout without progress, the restore continues with the available WAL.
func AwaitArchivedWAL(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, source state.RestoreSource,
) error {
	return awaitWindow(ctx, source, func() (wal.RecoveryWindow, error) {
		return wal.FindRecoveryWindow(ctx, repository, entry)
	})
}

// awaitWindow implements AwaitArchivedWAL by polling find.
//
// Segments are uploaded in parallel, so a gap may be about to close, and does not end the wait.
func awaitWindow(ctx context.Context, source state.RestoreSource, find func() (wal.RecoveryWindow, error)) error {
	if source.ArchivedUpTo == 0 {
		return nil
	}
	var reached pg.LSN
	for advancedAt := time.Now(); time.Since(advancedAt) < archiveTimeout; {
		window, err := find()
		if err != nil || window.To >= source.ArchivedUpTo {
			return err
		}
		if window.To > reached {
			reached = window.To
			advancedAt = time.Now()
		}
		if !clock.Sleep(ctx, 500*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// ResolveTarget returns the target for PostgreSQL and the range of WAL that is available for it. The timeline is the
// restore source's, or else the latest timeline that descends from the backup. PostgreSQL cannot find the latest
// timeline itself: its search stops at the first missing history file, and a timeline that was reserved but not used
// has none.
func ResolveTarget(
	ctx context.Context, env *local.Environment, repository *backup.Repository, entry backup.Entry,
	source state.RestoreSource,
) (recovery.Target, wal.RecoveryWindow, error) {
	point, _ := env.Record().FindRestorePoint(source.Target.RestorePoint)
	source.PointLSN = cmp.Or(source.PointLSN, point.LSN)
	target, window, err := FindTarget(ctx, repository, entry, source)
	if err == nil && !source.Target.Immediate {
		env.Log.Info().Stringer("to", window.To).Uint32("timeline", uint32(window.Timeline)).
			Msg("found the end of the WAL in the repository")
	}
	return target, window, err
}

// FindTarget is like ResolveTarget, but needs no node, and so does not look up a restore point.
func FindTarget(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, source state.RestoreSource,
) (recovery.Target, wal.RecoveryWindow, error) {
	target := targetOf(source.Target)
	if source.Target.Immediate {
		// The backup contains all WAL up to its own end.
		return target, wal.RecoveryWindow{}, nil
	}
	window, err := wal.FindRecoveryWindowOn(ctx, repository, entry, source.Timeline, wal.Uploads{})
	if err != nil {
		return target, window, fmt.Errorf("find the end of the WAL in the repository: %w", err)
	}
	if source.PointLSN != 0 {
		// Given the name, PostgreSQL would stop at the first restore point of that name.
		target = recovery.Target{Kind: recovery.TargetLSN, LSN: source.PointLSN}
	}
	goal := wal.Target{LSN: source.Target.LSN, Time: source.Target.Time}
	// PostgreSQL would also replay the first records of a statement that commits after the target, and those of DROP
	// DATABASE are not rolled back. Before is the first such record, or zero.
	target.Before, err = wal.FindStop(ctx, repository, entry, window, goal)
	if err != nil {
		return target, window, err
	}
	target.Timeline = window.Timeline
	return target, window, nil
}

// MinRecoveredLSN returns the position that recovery to the latest time must reach, or zero for
// other targets. The last segment does not count, because it may end in the middle of a record.
func MinRecoveredLSN(target recovery.Target, entry backup.Entry, window wal.RecoveryWindow) pg.LSN {
	if segment := pg.LSN(entry.SegmentSize); target.Kind == recovery.TargetLatest && window.To > entry.StopLSN+segment {
		return window.To - segment
	}
	return 0
}

func targetOf(t state.RecoveryTarget) recovery.Target {
	switch {
	case !t.Time.IsZero():
		return recovery.Target{Kind: recovery.TargetTime, Time: t.Time, Inclusive: true}
	case t.LSN != 0:
		// An inclusive target would replay one record that was written after the position, which may be a commit.
		return recovery.Target{Kind: recovery.TargetLSN, LSN: t.LSN}
	case t.RestorePoint != "":
		return recovery.Target{Kind: recovery.TargetName, Name: t.RestorePoint}
	case t.Immediate:
		return recovery.Target{Kind: recovery.TargetImmediate}
	}
	return recovery.Target{Kind: recovery.TargetLatest}
}
