// Package lastsegment provides the last WAL segment of a timeline under that timeline's name.
//
// Recovery reads a segment that contains a switchpoint from the later timeline, so a server that recovers from the
// archive never fetches the earlier timeline's file. PostgreSQL nevertheless opens that file in pg_wal to reread a
// prepared transaction, which ends the recovery if it is missing, and to summarize WAL.
package lastsegment

import (
	"bytes"
	"io"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Complete creates the last segment of the timeline that ends at end, in the directory walDir. It copies the WAL before
// the switchpoint from the file at the path from, which is the same segment of a later timeline. size is the segment
// size in bytes.
//
// Complete does nothing if the segment already has that WAL, or if from cannot be read.
func Complete(as sysuser.User, walDir, from string, end pg.Switchpoint, size int64) error {
	name, length := pg.SegmentName(end.Timeline, uint64(end.LSN)/uint64(size), size), int64(uint64(end.LSN)%uint64(size))
	want, ok := read(as, from, length)
	// A segment that was received only in part ends in zeros, and must not replace a longer one.
	if have, _ := read(as, filepath.Join(walDir, name), length); !ok || bytes.HasPrefix(have, bytes.TrimRight(want, "\x00")) {
		return nil
	}
	// The copy must not be archived, and PostgreSQL archives every segment that has no status file.
	if err := as.WriteFile(filepath.Join(walDir, "archive_status", name+".done"), nil); err != nil {
		return err
	}
	return as.WriteFile(filepath.Join(walDir, name), slices.Concat(want, make([]byte, size-length)))
}

// read returns the first bytes of a file, or false if they cannot be read.
func read(as sysuser.User, path string, length int64) ([]byte, bool) {
	f, err := as.OpenRegular(path)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	content := make([]byte, length)
	_, err = io.ReadFull(f, content)
	return content, err == nil
}
