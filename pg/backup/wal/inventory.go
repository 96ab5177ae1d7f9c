package wal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Query is the argument of FindPeriods.
type Query struct {
	// Backups must be intact, and sorted oldest first.
	Backups []backup.Entry
	Uploads Uploads
	// Recheck makes FindPeriods read the segments at which periods end, as a restore must. A segment with recorded
	// damage may have been repaired, and no cluster may be left to verify that. An attacker without the key may have
	// appended forged segments, and no recovery through those could complete.
	Recheck bool

	// onlyWindows omits what the recovery windows do not depend on: old segments, and the beginnings of timelines.
	onlyWindows bool
}

// FindPeriods determines how far each backup can be recovered along each timeline. A new gap may be an upload in
// progress, so FindPeriods lists the archive again until such gaps close or q.Uploads.Wait has elapsed. With q.Recheck,
// it also reads the segments at which periods end, skips forged ones, and corrects the recorded damage of the others. It
// returns an error if the repository is unavailable, or once it has skipped maxForged forged segments.
func FindPeriods(ctx context.Context, r *backup.Repository, q Query) (Periods, error) {
	if len(q.Backups) == 0 {
		return Periods{}, nil
	}
	checked := rechecker{repository: r, authentic: map[string]bool{}, read: map[string]error{}}
	return awaitUploads(ctx, q.Uploads, func(uploads Uploads) (Periods, error) {
		inv, err := readInventory(ctx, r, q)
		if err != nil {
			return Periods{}, err
		}
		if q.Recheck {
			return checked.computePeriods(ctx, inv, q.Backups, uploads)
		}
		return computePeriods(inv, q.Backups, uploads), nil
	})
}

// inventory is the content of an archive, as far as it is known without reading a segment.
type inventory struct {
	directories []backup.SegmentDirectory
	histories   histories
	// damaged has the reason for each segment that an audit has recorded as damaged, by file name.
	damaged map[string]string
	// began has the results of readBegan.
	began map[pg.Timeline]beginning
}

// beginning is a result of readBegan.
type beginning struct {
	at  time.Time
	err error
}

// readInventory lists the segments of a repository, and reads its history files, its recorded damage and, unless
// q.onlyWindows is set, the times at which its timelines began. It returns an error if the repository is unavailable.
// An unreadable history file or time is recorded in the result instead.
func readInventory(ctx context.Context, r *backup.Repository, q Query) (inv inventory, err error) {
	from := ""
	if e := q.Backups[0]; q.onlyWindows {
		// No window needs the segments before the end of the oldest backup. Skipping them pays only if there are many.
		if number := uint64(e.StopLSN) / uint64(e.SegmentSize); number >= minSkipped {
			from = pg.SegmentName(e.Timeline, number, e.SegmentSize)
		}
	}
	if inv.directories, err = r.Segments(ctx, from); err != nil {
		return inv, err
	}
	// The histories are read after the segments, so that they include those of all listed timelines.
	if inv.histories, err = readHistories(ctx, r); err != nil {
		return inv, err
	}
	audit, err := r.Audit(ctx)
	if err != nil {
		return inv, err
	}
	inv.damaged = maps.Clone(audit.Damaged)
	if q.onlyWindows {
		return inv, nil
	}
	inv.began = map[pg.Timeline]beginning{}
	for t := range inv.histories.origins {
		at, err := readBegan(ctx, r, t)
		if errors.Is(err, backup.ErrUnavailable) {
			return inv, err
		}
		inv.began[t] = beginning{at, err}
	}
	return inv, ctx.Err()
}

// without returns the inventory without one of its segments.
func (inv inventory) without(file string) inventory {
	var kept []backup.SegmentDirectory
	for _, d := range inv.directories {
		// The names of the segments in one directory share their first 16 digits.
		if d.File(d.Segments[0])[:16] == file[:16] {
			isFile := func(s backup.Segment) bool { return d.File(s) == file }
			d.Segments = slices.DeleteFunc(slices.Clone(d.Segments), isFile)
		}
		if len(d.Segments) > 0 {
			kept = append(kept, d)
		}
	}
	inv.directories = kept
	return inv
}

// maxForged limits the number of forged segments that are skipped at the end of the archive.
const maxForged = 1000

// rechecker implements Query.Recheck. It does not read an authentic or a recorded segment twice.
type rechecker struct {
	repository *backup.Repository
	authentic  map[string]bool
	read       map[string]error // the results of checkStoredSegment
}

// computePeriods is like the function computePeriods, but reads the segments at which the periods end. It drops a
// forged segment from the inventory, corrects the recorded damage of the others, and repeats until nothing changes. It
// returns an error after maxForged forged segments.
func (c rechecker) computePeriods(ctx context.Context, inv inventory, backups []backup.Entry, u Uploads) (Periods, error) {
	for skipped := 0; skipped < maxForged; {
		periods := computePeriods(inv, backups, u)
		forged, err := c.findForged(ctx, periods)
		if err != nil {
			return Periods{}, err
		}
		if forged != "" {
			inv = inv.without(forged)
			skipped++
			continue
		}
		changed, err := c.correctDamage(ctx, periods, inv.damaged)
		if err != nil || !changed {
			return periods, err
		}
	}
	return Periods{}, fmt.Errorf("%w: more than %d segments at the end of the archive; "+
		"set allow_unauthenticated = true if they are from before the repository had a key, "+
		"and delete them otherwise", backup.ErrUnauthenticated, maxForged)
}

// findForged returns a forged segment that is the last one in or after a period, or an empty string.
func (c rechecker) findForged(ctx context.Context, periods Periods) (string, error) {
	for _, p := range periods.all {
		for _, file := range p.listedEnds {
			if c.authentic[file] {
				continue
			}
			name, err := backup.WALName(file)
			if err != nil {
				return "", err
			}
			forged, err := c.repository.IsForged(ctx, name)
			if forged || err != nil {
				return file, err
			}
			c.authentic[file] = true
		}
	}
	return "", nil
}

// correctDamage reads each segment that is in damaged and ends a period. It updates the segment's reason in damaged, or
// removes the segment if it is intact, and reports whether that has changed anything.
func (c rechecker) correctDamage(ctx context.Context, periods Periods, damaged map[string]string) (changed bool, _ error) {
	for _, p := range periods.all {
		if len(p.Gaps) == 0 {
			continue
		}
		file := p.Gaps[0].First
		reason, isRecorded := damaged[file]
		if !isRecorded || p.damage == "" {
			continue
		}
		result, wasRead := c.read[file]
		if !wasRead {
			result = checkStoredSegment(ctx, c.repository, file, p.Backup.SystemID)
			c.read[file] = result
		}
		switch {
		case result == nil:
			delete(damaged, file)
			changed = true
		case !IsUnusable(result):
			// The read has failed for a reason that shows nothing about the segment, such as an outage.
			return false, result
		case result.Error() != reason:
			damaged[file] = result.Error()
			changed = true
		}
	}
	return changed, nil
}
