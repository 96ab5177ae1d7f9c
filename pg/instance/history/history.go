package history

import (
	"fmt"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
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
	if err != nil {
		return h, exists, fmt.Errorf("history of timeline %d: %w", timeline, err)
	}
	h, err = pg.ParseTimelineHistory(timeline, string(text))
	if err != nil {
		return h, exists, fmt.Errorf("history of timeline %d: %w", timeline, err)
	}
	return h, exists, nil
}

// reasonRestore replaces pg.ReasonPromotion in the history of a restore that has ended at the end of its WAL.
const reasonRestore = "restored to the end of WAL"

// RecordRestore corrects the history file that a recovery of a backup has written, and returns the history. The server
// must be stopped, and no other server may have received the file. RecordRestore returns an error if the file is
// missing or malformed, or cannot be written.
//
// The file then names the timeline on which the recovery ended as the parent (see pg.HistoryFile.Effective), because WAL
// senders, the WAL summarizer and pg_rewind misread decreasing switchpoints. Passing that timeline to PostgreSQL would
// not do: the archive has the last segment of a timeline only as the first one of its successor. The last entry also
// differs from that of a promotion, which continues its parent.
func RecordRestore(user sysuser.User, dataDir string, timeline pg.Timeline) (pg.TimelineHistory, error) {
	f, _, err := readFile(user, dataDir, timeline)
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	if last := &f[len(f)-1]; last.Reason == pg.ReasonPromotion {
		last.Reason = reasonRestore
	}
	return f.History(timeline), user.WriteFile(Path(dataDir, timeline), []byte(f.Effective().String()))
}

// MarkCurrent sets the modification times of the history files that a restore has written to the present. timeline is
// the last one that it has begun. The archive stores these times as the beginnings of the timelines. MarkCurrent
// returns an error if a file is malformed, or cannot be read or written.
func MarkCurrent(user sysuser.User, dataDir string, timeline pg.Timeline) error {
	for {
		f, text, err := readFile(user, dataDir, timeline)
		if err != nil {
			return err
		}
		// Writing the same text again updates the modification time.
		if err := user.WriteFile(Path(dataDir, timeline), text); err != nil {
			return err
		}
		// The first timeline of the restore has another reason than a promotion; see RecordRestore.
		if f[len(f)-1].Reason != pg.ReasonPromotion {
			return nil
		}
		timeline = f[len(f)-1].Timeline // the restored data was promoted more than once
	}
}

// readFile returns the entries and the text of a history file, or an error if it has no entries.
func readFile(user sysuser.User, dataDir string, timeline pg.Timeline) (f pg.HistoryFile, text []byte, err error) {
	if text, _, err = user.ReadFile(Path(dataDir, timeline)); err != nil {
		return nil, nil, fmt.Errorf("history of timeline %d: %w", timeline, err)
	}
	if f, err = pg.ParseHistoryFile(timeline, string(text)); err != nil {
		return nil, nil, fmt.Errorf("history of timeline %d: %w", timeline, err)
	}
	if len(f) == 0 {
		return nil, nil, fmt.Errorf("history of timeline %d: the file is missing or empty", timeline)
	}
	return f, text, nil
}
