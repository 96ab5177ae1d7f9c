package wal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// ErrDiverged indicates that a repository contains WAL or backups that conflict with a server's history.
var ErrDiverged = errors.New("the histories have diverged")

// Claimant is the running primary of a cluster that is about to claim another cluster's repository.
type Claimant struct {
	// Dir is the path of the server's pg_wal, which is read as User.
	Dir  string
	User sysuser.User
	// Timeline and LSN are the end of the server's WAL.
	Timeline pg.Timeline
	LSN      pg.LSN
}

// CheckClaim returns ErrDiverged unless the claimant can continue the archive. The repository must have nothing after
// the end of the claimant's WAL, and any timeline that exists on both sides must be the same on both. Otherwise two
// histories would share WAL file names, or a restore would follow the previous owner's timeline instead of the
// claimant's. Any other error means that the repository or pg_wal could not be read.
//
// CheckClaim lists only the end of the archive and the part that overlaps pg_wal, so its duration does not depend on
// the size of the archive.
func CheckClaim(ctx context.Context, r *backup.Repository, c Claimant) error {
	own, err := c.history()
	if err != nil {
		return err
	}
	entries, err := r.Backups(ctx)
	if err != nil {
		return err
	}
	for _, e := range entries {
		backupEnd := pg.Position{Timeline: e.Timeline, LSN: e.StopLSN}
		if e.CheckUsable() == nil && backupEnd.After(pg.Position{Timeline: c.Timeline, LSN: c.LSN}) {
			return c.behind("backup " + e.ID)
		}
	}
	known, err := readHistories(ctx, r)
	if err != nil {
		return err
	}
	for t, stored := range known.known {
		// Contains(t, 0) is true if t is the claimant's timeline or one of its ancestors.
		if own.Contains(t, 0) && !isConsistent(stored, []pg.TimelineHistory{own}) {
			return fmt.Errorf("%w: both clusters have created a timeline %d", ErrDiverged, t)
		}
	}
	local, err := readLocalWAL(c.User, c.Dir)
	if err != nil {
		return err
	}
	if err := c.checkEnd(ctx, r, local.segmentSize); err != nil {
		return err
	}
	return c.compareSegments(ctx, r, own, local.segments, local.segmentSize)
}

func (c Claimant) history() (pg.TimelineHistory, error) {
	if c.Timeline == 1 {
		return pg.TimelineHistory{Timeline: 1}, nil
	}
	return localHistory(c.User, c.Dir, c.Timeline)
}

func (c Claimant) behind(object string) error {
	return fmt.Errorf("%w: the repository has %s, but this cluster's WAL ends before it, at %s on timeline %d",
		ErrDiverged, object, c.LSN, c.Timeline)
}

// checkEnd returns ErrDiverged if the archive has a file after the end of the claimant's WAL. size is the segment size
// in bytes.
func (c Claimant) checkEnd(ctx context.Context, r *backup.Repository, size int64) error {
	current := pg.SegmentName(c.Timeline, uint64(c.LSN)/uint64(size), size)
	prefixes := append([]string{historyPrefix}, backup.WALPrefixesFrom(current)...)
	return listEach(ctx, r, prefixes, func(objects []backup.Object) error {
		for _, o := range slices.Backward(objects) {
			file := path.Base(o.Name)
			switch f, err := pg.ParseWALFile(file); {
			case err != nil:
			case f.Timeline > c.Timeline, f.Timeline == c.Timeline && f.Kind == pg.WALSegment && f.StartLSN(size) >= c.LSN:
				return c.behind("WAL file " + file)
			}
		}
		return nil
	})
}

// compareSegments compares the archive with the segments in pg_wal. Equal history files do not prove equal timelines,
// because two clusters that were restored to the same point have the same switchpoint. WAL records form a chain, so it
// is enough to compare, for each timeline, the last segment that is both in the archive and in pg_wal.
func (c Claimant) compareSegments(
	ctx context.Context, r *backup.Repository, own pg.TimelineHistory, segments []string, size int64,
) error {
	compared := map[pg.Timeline]bool{}
	var directory string
	var archived []backup.Object // the objects in directory
	for _, file := range slices.Backward(segments) {
		f, _ := pg.ParseWALFile(file)
		// Skip segments that recovery along the claimant's history would read from another timeline.
		if compared[f.Timeline] || own.SegmentTimeline(f.Number(size), size) != f.Timeline {
			continue
		}
		object, err := backup.WALName(file)
		if err != nil {
			return err
		}
		if path.Dir(object) != directory {
			directory = path.Dir(object)
			archived, err = r.List(ctx, directory+"/")
			if err != nil {
				return err
			}
		}
		if slices.ContainsFunc(archived, func(o backup.Object) bool { return o.Name == object }) {
			compared[f.Timeline], err = c.compareSegment(ctx, r, object)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// compareSegment returns ErrDiverged if an archived segment differs from the one in pg_wal. compared is false if pg_wal
// lacks the segment, or the object is damaged.
func (c Claimant) compareSegment(ctx context.Context, r *backup.Repository, object string) (compared bool, err error) {
	f, err := c.User.OpenRegular(filepath.Join(c.Dir, path.Base(object)))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	err = compare(ctx, r, object, f)
	switch {
	case isDamage(err):
		return false, nil
	case errors.Is(err, ErrContentMismatch):
		return true, fmt.Errorf("%w: both clusters have written a WAL segment %s", ErrDiverged, path.Base(object))
	}
	return err == nil, err
}

// NextTimeline returns a timeline ID that is higher than the timeline of every history file and usable backup in a
// repository. It returns an error if the repository is unavailable.
func NextTimeline(ctx context.Context, r *backup.Repository) (pg.Timeline, error) {
	known, err := readHistories(ctx, r)
	if err != nil {
		return 0, err
	}
	entries, err := r.Backups(ctx)
	last := known.latest()
	for _, e := range entries {
		if e.CheckUsable() == nil {
			last = max(last, e.Timeline)
		}
	}
	return last + 1, err
}
