package repositories

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Period is a range of target times that a restore accepts: from Since, and before Until unless UntilNow is set. If
// Until equals Since, only the end of the backup can be restored.
type Period struct {
	// Backup is the one from which a restore to Since starts.
	Backup backup.Entry
	Since  time.Time
	wal.RecoveryWindow
}

// restorablePeriods returns the periods of one system, oldest first. They do not overlap in time. entries are all of
// the system's backups. It returns an error if the repository is unavailable.
//
// An era is a range of target times for which a restore chooses the same timeline and backup. For each era,
// restorablePeriods selects the timeline, the backup and the window with the functions that a restore uses.
func restorablePeriods(ctx context.Context, r *backup.Repository, all wal.Periods, entries []backup.Entry) ([]Period, error) {
	var periods []Period
	commits := wal.NewCommitFinder(r)
	eras := all.Eras(entries)
	for i, era := range eras {
		chosen, ok := choosePeriod(all, entries, era)
		if !ok {
			continue
		}
		lastCommit, err := commits.LastCommit(ctx, chosen)
		if err != nil {
			return nil, err
		}
		p := Period{Backup: chosen.Backup, Since: era.Since, RecoveryWindow: chosen.RecoveryWindow}
		// Recovery reaches a target time only if a commit or abort follows it.
		p.Until = lastCommit
		// The WAL ends before the era begins, so no time in the era can be restored.
		if !p.extendsBeyond(era.Since) {
			continue
		}
		// For later times, a restore chooses the backup and the timeline of the next era.
		if i+1 < len(eras) && p.extendsBeyond(eras[i+1].Since) {
			p.RecoveryWindow = p.Before(eras[i+1].Since)
		}
		periods = appendPeriod(periods, p)
	}
	periods = appendBackupEnds(periods, all, entries)
	slices.SortStableFunc(periods, func(a, b Period) int { return a.Since.Compare(b.Since) })
	return periods, nil
}

// choosePeriod returns the backup and the recovery window that a restore to a time in an era would use. ok is false if
// such a restore would be rejected: the era's timeline cannot be determined, no backup precedes the era, or the chosen
// backup is not intact.
func choosePeriod(all wal.Periods, entries []backup.Entry, era wal.Era) (_ wal.Period, ok bool) {
	if era.Err != nil {
		return wal.Period{}, false
	}
	entry, err := ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{Time: era.Since}, era.History)
	if err != nil {
		return wal.Period{}, false
	}
	return all.Of(entry.ID, era.Abandoned)
}

func (p Period) extendsBeyond(t time.Time) bool { return p.UntilNow || p.Until.After(t) }

// appendPeriod appends a period, or extends the last one if the new one continues it.
func appendPeriod(periods []Period, p Period) []Period {
	if len(periods) == 0 {
		return []Period{p}
	}
	last := &periods[len(periods)-1]
	adjoins := last.Until.Equal(p.Since) && len(last.Gaps) == 0
	if !adjoins || last.Timeline != p.Timeline {
		return append(periods, p)
	}
	p.From = min(last.From, p.From)
	last.RecoveryWindow = p.RecoveryWindow
	return periods
}

// appendBackupEnds appends an empty period for each intact backup whose end is in none of the periods. A backup
// contains the WAL up to its own end, so that point can be restored even without the archive.
func appendBackupEnds(periods []Period, all wal.Periods, entries []backup.Entry) []Period {
	for _, e := range entries {
		own, isIntact := all.Of(e.ID, 0)
		includes := func(p Period) bool { return p.Includes(e.Timeline, e.StopLSN) }
		if !isIntact || slices.ContainsFunc(periods, includes) {
			continue
		}
		p := Period{Backup: e, Since: e.Finished, RecoveryWindow: own.Before(e.Finished)}
		p.Gaps = own.Gaps
		periods = append(periods, p)
	}
	return periods
}
