package wal

import (
	"context"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// RequiredWAL determines which WAL the retained backups need. It is immutable and performs no I/O. The zero value
// contains all WAL.
//
// A backup needs all WAL from its first segment onward, on its own timeline and on every descendant timeline, because
// an operator may recover along any of them. WAL that no backup can reach is also retained, unless it is older than the
// oldest retained backup.
type RequiredWAL struct {
	segmentSize int64 // zero means that nothing may be deleted
	histories   histories
	starts      []startPoint // one for each backup
	// unauthenticated holds the WAL needed by each unauthenticated backup. That WAL is retained too, because the backup
	// may be genuine and come from an earlier version of ram. However, such a backup may also be forged, so it never
	// causes any WAL to expire.
	unauthenticated []RequiredWAL
}

// startPoint is the position at which a backup begins.
type startPoint struct {
	timeline pg.Timeline
	lsn      pg.LSN
}

// requiredBy returns the WAL that the kept backups need, or all WAL if there are none. It returns an error if a catalog
// entry is damaged or segment sizes differ, because the required WAL is then unknown. Unauthenticated backups can only
// add to the result. Standalone backups need no WAL.
func requiredBy(kept []backup.Entry, known histories) (RequiredWAL, error) {
	required := RequiredWAL{histories: known}
	for _, e := range kept {
		if e.Retention.Standalone {
			// Such a backup is restored only to its own end, and contains the WAL for that.
			continue
		}
		if e.Unauthenticated {
			// Evaluate the backup by itself. An invalid entry is ignored, so that a forged one cannot block expiry.
			e.Unauthenticated = false
			if own, err := requiredBy([]backup.Entry{e}, known); err == nil {
				required.unauthenticated = append(required.unauthenticated, own)
			}
			continue
		}
		switch {
		case e.UnsupportedFormat:
			return RequiredWAL{}, fmt.Errorf("cannot determine which WAL backup %s needs: %s", e.ID, e.Damaged)
		case e.Damaged != "":
			return RequiredWAL{}, fmt.Errorf("cannot determine which WAL backup %s needs, because its catalog entry "+
				"is damaged (%s); delete that backup", e.ID, e.Damaged)
		case !pg.ValidSegmentSize(e.SegmentSize) || e.Timeline == 0 || e.StartLSN == 0:
			return RequiredWAL{}, fmt.Errorf("cannot determine which WAL backup %s needs, because its catalog entry "+
				"has no valid start; delete that backup", e.ID)
		case required.segmentSize != 0 && required.segmentSize != e.SegmentSize:
			return RequiredWAL{}, fmt.Errorf("backup %s has WAL segments of %s, but other backups have %s; "+
				"delete the backups of one size", e.ID, pg.Bytes(e.SegmentSize), pg.Bytes(required.segmentSize))
		}
		required.segmentSize = e.SegmentSize
		required.starts = append(required.starts, startPoint{e.Timeline, e.StartLSN})
	}
	return required, nil
}

// Contains reports whether the named WAL file must be retained. History files are always retained, because they are
// small and all other files depend on them. Files with unrecognized names are retained too.
func (r RequiredWAL) Contains(file string) bool {
	f, err := pg.ParseWALFile(file)
	isSegment := err == nil && (f.Kind == pg.WALSegment || f.Kind == pg.PartialWALSegment)
	if !isSegment || r.segmentSize == 0 {
		return true
	}
	if !f.Fits(r.segmentSize) {
		return true // it has a different segment size
	}
	return f.Number(r.segmentSize) >= uint64(r.oldest(f.Timeline))/uint64(r.segmentSize) ||
		slices.ContainsFunc(r.unauthenticated,
			func(other RequiredWAL) bool { return other.segmentSize == r.segmentSize && other.Contains(file) })
}

// oldest returns the first required position on timeline t:
//   - If t descends from some backups, the position is the start of the oldest of them.
//   - Otherwise, if t is newer than the timelines of all backups, the whole timeline is required, because the next
//     backup will be taken on it.
//   - Any other timeline is required from the start of the oldest backup. That includes timelines with an unreadable
//     history, which may descend from any backup.
func (r RequiredWAL) oldest(t pg.Timeline) pg.LSN {
	var oldestAncestor, oldestBackup pg.LSN
	var newestTimeline pg.Timeline
	for i, start := range r.starts {
		if i == 0 || start.lsn < oldestBackup {
			oldestBackup = start.lsn
		}
		if r.histories.of(t).Contains(start.timeline, start.lsn) && (oldestAncestor == 0 || start.lsn < oldestAncestor) {
			oldestAncestor = start.lsn
		}
		newestTimeline = max(newestTimeline, start.timeline)
	}
	switch {
	case r.histories.unreadable[t] != nil && t <= newestTimeline:
		return oldestBackup
	case oldestAncestor != 0:
		return oldestAncestor
	case t > newestTimeline:
		return 0
	}
	return oldestBackup
}

// readRequired calls requiredBy with the repository's history files.
func readRequired(ctx context.Context, r *backup.Repository, kept []backup.Entry) (RequiredWAL, error) {
	known, err := readHistories(ctx, r)
	if err != nil {
		return RequiredWAL{}, err
	}
	return requiredBy(kept, known)
}
