package history

import (
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/sysuser"
)

// Path returns the path of a timeline's history file.
func Path(dataDir string, timeline pg.Timeline) string {
	return filepath.Join(dataDir, "pg_wal", timeline.HistoryFileName())
}

// Read reads the history file of a timeline, and reports whether the file exists. As in PostgreSQL, a timeline without
// that file has no ancestors. A timeline that Reserve has reserved has none either. Read returns an error if the file
// is unreadable or malformed.
func Read(user sysuser.User, dataDir string, timeline pg.Timeline) (h pg.TimelineHistory, exists bool, err error) {
	text, exists, err := user.ReadFile(Path(dataDir, timeline))
	if err == nil {
		h, err = pg.ParseTimelineHistory(timeline, string(text))
	}
	if err != nil {
		return h, exists, fmt.Errorf("history of timeline %d: %w", timeline, err)
	}
	return h, exists, nil
}
