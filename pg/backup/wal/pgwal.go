package wal

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// localWAL is a listing of a server's pg_wal.
type localWAL struct {
	// history is that of the highest timeline that has a valid history file with entries, or of timeline 1.
	history pg.TimelineHistory
	// histories and segments are file names in ascending order. segments includes recycled files.
	histories, segments []string
	segmentSize         int64 // in bytes
}

// readLocalWAL lists the directory dir, a server's pg_wal. It returns an error if that has no segment.
func readLocalWAL(as sysuser.User, dir string) (localWAL, error) {
	files, err := as.ReadDir(dir)
	if err != nil {
		return localWAL{}, err
	}
	l := localWAL{history: pg.TimelineHistory{Timeline: 1}}
	for _, file := range files {
		switch f, err := pg.ParseWALFile(file.Name()); {
		case err != nil:
		case f.Kind == pg.WALSegment:
			l.segments = append(l.segments, file.Name())
		case f.Kind == pg.TimelineHistoryFile:
			l.histories = append(l.histories, file.Name())
		}
	}
	for _, file := range slices.Backward(l.histories) {
		f, _ := pg.ParseWALFile(file)
		if h, err := localHistory(as, dir, f.Timeline); err == nil && len(h.Ancestors) > 0 {
			l.history = h
			break
		}
	}
	// Take the size from the first valid segment. A file may have been removed since the listing.
	for _, file := range l.segments {
		if info, err := as.Lstat(filepath.Join(dir, file)); err == nil && pg.ValidSegmentSize(info.Size()) {
			l.segmentSize = info.Size()
			return l, nil
		}
	}
	return localWAL{}, fmt.Errorf("%s has no WAL segment", dir)
}

// isSuperseded reports whether a recovery along the server's history never reads a file. That includes the segment in
// which a timeline ends, because the segment of the next timeline begins with the same WAL.
func (l localWAL) isSuperseded(file string) bool {
	switch f, err := pg.ParseWALFile(file); {
	case err != nil || f.Timeline >= l.history.Timeline:
		return false
	case f.Kind == pg.TimelineHistoryFile:
		return !l.history.Contains(f.Timeline, 0)
	default:
		return l.history.SegmentTimeline(f.Number(l.segmentSize), l.segmentSize) != f.Timeline
	}
}
