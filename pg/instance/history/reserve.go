package history

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// reservedHistory is the content of a history file that only reserves a timeline number. It names no parent timeline.
// PostgreSQL does not use the number for a new timeline while the file exists.
const reservedHistory = "# reserved by ramd: this timeline was given to another server\n"

// Reserve ensures that the next promotion creates timeline next or a later one. PostgreSQL chooses the first number
// that has no history file, so Reserve writes a history file for each free number below next. If next is zero, Reserve
// does nothing. It returns an error if a file cannot be written.
func Reserve(user sysuser.User, dataDir string, next pg.Timeline) error {
	for timeline := pg.Timeline(2); timeline < next; timeline++ {
		path := Path(dataDir, timeline)
		_, err := user.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) {
			err = user.WriteFile(path, []byte(reservedHistory))
		}
		if err != nil {
			return fmt.Errorf("reserve timelines: %w", err)
		}
	}
	return nil
}

// RemoveUnfollowed removes the history files of timelines that the server has not reached. These are later than the
// timeline followed, and later than the timeline of every WAL segment in the data directory. RemoveUnfollowed returns
// an error if pg_wal cannot be read or modified.
//
// At startup, a standby would follow the newest of these timelines, which fails if that timeline is only reserved (see
// Reserve). Worse, if the standby has WAL beyond the switchpoint of that timeline, PostgreSQL would replay this WAL and
// then continue as if the WAL belonged to the new timeline. Without the file, the standby receives the history from its
// primary and detects the divergence.
func RemoveUnfollowed(user sysuser.User, dataDir string, followed pg.Timeline) error {
	dir := filepath.Join(dataDir, "pg_wal")
	entries, err := user.ReadDir(dir)
	if err != nil {
		return err
	}
	var histories []pg.WALFile
	for _, entry := range entries {
		f, err := pg.ParseWALFile(entry.Name())
		switch {
		case err != nil:
		case f.Kind == pg.TimelineHistoryFile:
			histories = append(histories, f)
		case f.Kind == pg.WALSegment:
			followed = max(followed, f.Timeline)
		}
	}
	for _, f := range histories {
		if f.Timeline <= followed {
			continue // a standby requests the history of every timeline up to the current one from its primary
		}
		if err := user.Remove(Path(dataDir, f.Timeline)); err != nil {
			return err
		}
	}
	return nil
}

// Remove removes the files of a timeline that PostgreSQL has prepared but not switched to: a copy of the last WAL
// segment, and possibly the history file. A standby would otherwise try to follow that timeline. Remove returns an
// error if pg_wal cannot be read or modified.
func Remove(user sysuser.User, dataDir string, timeline pg.Timeline) error {
	paths, err := user.PathsWithPrefix(filepath.Join(dataDir, "pg_wal", fmt.Sprintf("%08X", uint32(timeline))))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := user.Remove(path); err != nil {
			return err
		}
	}
	return nil
}
