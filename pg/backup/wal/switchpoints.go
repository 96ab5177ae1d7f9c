package wal

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/internal/lastsegment"
)

// recoverySegment is the file in pg_wal to which a recovering server restores each segment. pg_rewind uses other names.
const recoverySegment = "RECOVERYXLOG"

// completeEarlierTimelines creates the last segment of each timeline that ends within a fetched segment, which is at
// path in a recovering server's pg_wal. It does nothing for other files. It must run as PostgreSQL's user.
func completeEarlierTimelines(file, path string) error {
	name, err := pg.ParseWALFile(file)
	if err != nil || name.Kind != pg.WALSegment || filepath.Base(path) != recoverySegment {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	// Zero accepts any system identifier. If the first page has the file's own timeline, no other one ends in it.
	header, err := readHeader(f, name, 0)
	if err != nil || header.timeline == name.Timeline { // PostgreSQL reports an invalid header itself
		return nil
	}
	dir := filepath.Dir(path)
	history, err := historyThrough(dir, name.Timeline)
	for _, end := range history.Ancestors {
		if end.Timeline < name.Timeline && end.LSN > header.start && end.LSN < header.start+pg.LSN(header.segmentSize) {
			// PostgreSQL opens the earlier timeline's file to reread prepared transactions, but never fetches it. The
			// zero User is that of this process.
			err = errors.Join(err, lastsegment.Complete(sysuser.User{}, dir, path, end, header.segmentSize))
		}
	}
	return err
}

// historyThrough returns the history of timeline t, or else of a descendant, from a server's pg_wal. For its first
// segment, a recovery has fetched only the history of its target timeline. And a standby copies the history files of its
// primary, in which those of the ancestors may only reserve their numbers after a restore.
func historyThrough(dir string, t pg.Timeline) (pg.TimelineHistory, error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		f, err := pg.ParseWALFile(file.Name())
		if err != nil || f.Kind != pg.TimelineHistoryFile || f.Timeline < t {
			continue
		}
		if h, err := localHistory(sysuser.User{}, dir, f.Timeline); err == nil && len(h.Ancestors) > 0 && h.Contains(t, 0) {
			return h, nil
		}
	}
	return pg.TimelineHistory{}, err
}
