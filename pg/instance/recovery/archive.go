package recovery

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
)

// markForArchive marks the files of new timelines as ready for archiving, so that the node's own server archives them
// when it starts. PostgreSQL has not marked them, because archiving is disabled on a temporary server.
//
// The files are the complete WAL segments and the history files. Without the history files, other servers would not
// find the timelines. The last segment of each timeline is omitted, because it is incomplete or the next timeline
// contains its WAL. first is the oldest of the new timelines, and control has the newest.
func (r *Recoverer) markForArchive(dir string, control pg.ControlData, first pg.Timeline) error {
	end := control.Checkpoint
	for timeline := control.Timeline; timeline >= first && timeline > 1; timeline-- {
		h, _, err := history.Read(r.dir.User, dir, timeline)
		if err != nil {
			return err
		}
		if len(h.Ancestors) == 0 { // the number is unused or reserved
			continue
		}
		if err := r.markReady(dir, timeline.HistoryFileName()); err != nil {
			return err
		}
		begin, size := h.Begin(), uint64(control.SegmentSize)
		for n := uint64(begin) / size; n < uint64(end)/size; n++ {
			if err := r.markReady(dir, pg.SegmentName(timeline, n, int64(size))); err != nil {
				return err
			}
		}
		end = begin
	}
	return nil
}

// markReady marks a file as ready for archiving, if it exists.
func (r *Recoverer) markReady(dir, name string) error {
	if _, err := r.dir.User.Lstat(filepath.Join(dir, "pg_wal", name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return r.dir.User.WriteFile(filepath.Join(dir, "pg_wal", "archive_status", name+".ready"), nil)
}
