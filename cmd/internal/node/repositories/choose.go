package repositories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// FindBackup returns the backup with an ID, or the latest one with a name; ok is false if there is none. The entries
// must be sorted oldest first. A name resolves to a backup on an abandoned timeline only if no other has that name. An
// unauthenticated backup is found only by its ID, because anyone with write access to the repository could create one
// with any name.
func FindBackup(entries []backup.Entry, idOrName string, history wal.ClusterHistory) (found backup.Entry, ok bool) {
	for _, e := range slices.Backward(entries) {
		named := e.Name == idOrName && !e.Unauthenticated
		if e.ID == idOrName || named && !isAbandoned(e, history) {
			return e, true
		}
		if named && !ok {
			found, ok = e, true
		}
	}
	return found, ok
}

// LatestBackup returns the newest authentic backup that is not on an abandoned timeline, or an error if there is none.
// Unlike ChooseBackup, it does not skip a damaged backup, so that the caller can examine the damage. The entries must
// be sorted oldest first.
func LatestBackup(entries []backup.Entry, history wal.ClusterHistory) (backup.Entry, error) {
	for _, e := range slices.Backward(entries) {
		if !e.Unauthenticated && !isAbandoned(e, history) {
			return e, nil
		}
	}
	switch {
	case len(entries) == 0:
		return backup.Entry{}, errors.New("there is no backup yet: take one with ramctrl backup create")
	case slices.ContainsFunc(entries, func(e backup.Entry) bool { return !e.Unauthenticated }):
		return backup.Entry{}, errors.New("every backup is on an abandoned timeline: " +
			"take a new one with ramctrl backup create, or name one from ramctrl backup list")
	}
	return backup.Entry{}, errors.New("no backup is authentic: " +
		"check that the key file has the right key, and see ramctrl backup list")
}

// isAbandoned reports whether a backup is known to end outside of a timeline history.
func isAbandoned(e backup.Entry, history wal.ClusterHistory) bool {
	return e.Damaged == "" && !history.ReachableFrom(e.Timeline, e.StopLSN)
}

// ChooseBackup returns the backup from which a restore starts: the one that id names, or else the newest one in the
// cluster's current history from which the target can be reached. It returns an error if the named backup is missing or
// unsuitable, or if no backup qualifies. A backup that could not be restored in a verification must be named: it may
// be the only copy, and may have been repaired since.
func ChooseBackup(entries []backup.Entry, id string, target state.RecoveryTarget, history wal.ClusterHistory) (backup.Entry, error) {
	if IsBackupID(id) {
		named, ok := FindBackup(entries, id, history)
		if !ok {
			return backup.Entry{}, fmt.Errorf("there is no backup %q: %s", id, listNewest(entries))
		}
		if reason := unsuitableReason(named, target); reason != "" {
			return backup.Entry{}, fmt.Errorf("backup %s %s: choose another one from ramctrl backup list", named.ID, reason)
		}
		return named, nil
	}
	explanation := "there is none; take one with ramctrl backup create"
	for _, e := range slices.Backward(entries) {
		reason := unsuitableReason(e, target)
		if reason == "" && e.Unauthenticated {
			reason = "is not authentic, so it is only used if you name it"
		}
		if reason == "" && isAbandoned(e, history) {
			reason = "is on a timeline that the cluster has abandoned with a restore or a failover"
		}
		if reason == "" && e.RestoreError() != "" {
			reason = fmt.Sprintf("could not be restored when it was verified (%s), so it is only used if you name it",
				e.RestoreError())
		}
		if reason == "" {
			return e, nil
		}
		explanation = fmt.Sprintf("the oldest, %s, %s", e.ID, reason)
	}
	return backup.Entry{}, fmt.Errorf("no backup leads to %s: %s", target, explanation)
}

// listNewest names the newest of the entries, which are sorted oldest first. ramctrl backup list needs a cluster, which
// the operator may not have.
func listNewest(entries []backup.Entry) string {
	const limit = 5
	var ids []string
	for _, e := range entries[max(len(entries)-limit, 0):] {
		ids = append(ids, e.ID)
	}
	if len(ids) == 0 {
		return "the repository has none"
	}
	return "the newest are " + strings.Join(ids, ", ") + "; see ramctrl backup list"
}

// ChooseForCopy returns the backup from which a new cluster or another copy is restored, and the source with its
// timeline. A copy without a target is restored as far as possible, which for a standalone backup is its end. The errors
// are those of ChooseBackup, BranchOf and Branch.CheckBackup.
func ChooseForCopy(
	ctx context.Context, r *backup.Repository, rec *state.Record, source state.RestoreSource,
) (backup.Entry, state.RestoreSource, error) {
	entries, err := r.Backups(ctx)
	if err != nil {
		return backup.Entry{}, source, err
	}
	// A named backup without a time or a restore point can be restored even if the timelines cannot be read.
	branch, err := BranchOf(ctx, r, entries, rec, source.Target)
	needsBranch := source.Target.IsMoment() || !IsBackupID(source.Backup)
	if err != nil && needsBranch {
		return backup.Entry{}, source, err
	}
	entries = ContinueLatest(entries, branch.ClusterHistory)
	named, _ := FindBackup(entries, source.Backup, branch.ClusterHistory)
	if named.Retention.Standalone && source.Target == (state.RecoveryTarget{}) {
		source.Target.Immediate = true
	}
	position := source.Target
	if source.PointLSN != 0 {
		position = state.RecoveryTarget{LSN: source.PointLSN}
	}
	entry, err := ChooseBackup(entries, source.Backup, position, branch.ClusterHistory)
	if timelineIsChosen := source.Timeline != 0; err != nil || timelineIsChosen {
		return entry, source, err
	}
	source.Timeline = branch.Abandoned
	return entry, source, branch.CheckBackup(entry, source.Target)
}

// Branch is the part of a repository's tree of timelines that contains a recovery target.
type Branch struct {
	wal.ClusterHistory
	// Abandoned is its last timeline if the cluster has left that, and otherwise zero; see state.RestoreSource.Timeline.
	Abandoned pg.Timeline
}

// BranchOf returns the branch that was current at the time of a target or its restore point. Other targets refer to the
// newest timeline. entries are the repository's backups. BranchOf returns an error if the timelines cannot be read.
func BranchOf(
	ctx context.Context, r *backup.Repository, entries []backup.Entry, rec *state.Record, target state.RecoveryTarget,
) (b Branch, err error) {
	at := wal.Moment{Time: target.Time}
	if point, ok := rec.FindRestorePoint(target.RestorePoint); ok {
		at = wal.Moment{Time: point.At, Timeline: point.Timeline, LSN: point.LSN}
	}
	if !at.Time.IsZero() {
		timeline, abandoned, err := wal.TimelineAt(ctx, r, entries, at)
		if err != nil {
			return b, err
		}
		if abandoned || rec.RestoredSince(at.Time) { // the history of that restore may not be archived yet
			b.Abandoned = timeline
		}
	}
	b.ClusterHistory, err = wal.ReadClusterHistory(ctx, r, b.Abandoned)
	return b, err
}

// CheckBackup returns an error if a target is a moment on the branch, and a backup is not on it.
func (b Branch) CheckBackup(e backup.Entry, target state.RecoveryTarget) error {
	if target.IsMoment() && !b.ReachableFrom(e.Timeline, e.StopLSN) {
		return fmt.Errorf("backup %s cannot be recovered to %s: the cluster was on another timeline then; specify another "+
			"backup, or omit it to let ram choose", e.ID, target)
	}
	return nil
}

// ContinueLatest returns entries without the standalone mark of the latest backup, if a later timeline continues that
// backup, as after it was restored. A new cluster can replay that timeline, if it checks the recovery window for gaps.
// The argument is not modified.
func ContinueLatest(entries []backup.Entry, history wal.ClusterHistory) []backup.Entry {
	latest, err := LatestBackup(entries, history)
	if err != nil || latest.Timeline >= history.Timeline() {
		return entries
	}
	entries = slices.Clone(entries)
	entries[slices.IndexFunc(entries, func(e backup.Entry) bool { return e.ID == latest.ID })].Retention.Standalone = false
	return entries
}

// VerificationWarning returns the warning for a restore of a backup that failed its last verification, or an empty
// string.
func VerificationWarning(e backup.Entry) string {
	switch {
	case e.DatabaseError() != "":
		return fmt.Sprintf("backup %s is intact, but %s; unless that was repaired before the target, repair it after "+
			"the restore, an index with REINDEX", e.ID, e.DatabaseError())
	case e.RestoreError() != "":
		return fmt.Sprintf("backup %s could not be restored when it was verified (%s); this attempt may fail too, or "+
			"yield wrong data", e.ID, e.RestoreError())
	}
	return ""
}

// IsBackupID reports whether id selects a specific backup by ID or name, as opposed to being "latest" or empty.
func IsBackupID(id string) bool { return id != "" && id != state.BackupLatest }

// unsuitableReason returns the reason why recovery from a backup cannot end at the target, or an
// empty string.
func unsuitableReason(e backup.Entry, t state.RecoveryTarget) string {
	switch {
	case e.Rejected != "":
		return "is rejected: " + e.Rejected
	case e.UnsupportedFormat:
		return "cannot be read: " + e.Damaged
	case e.Damaged != "":
		return "is damaged: " + e.Damaged
	case e.Retention.Standalone && !t.Immediate:
		return "is kept without the WAL after it, and can only be restored to its end (--to-backup-end)"
	case !t.Time.IsZero() && e.Finished.After(t.Time):
		return fmt.Sprintf("ended at %s, which is after the recovery target", e.Finished.UTC().Format(time.RFC3339))
	case t.LSN != 0 && e.StopLSN > t.LSN:
		return fmt.Sprintf("ended at LSN %s, which is after the recovery target", e.StopLSN)
	}
	return ""
}
