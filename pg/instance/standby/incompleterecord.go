package standby

import (
	"context"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
)

// skipIncompleteRecord lets a stopped standby reach the timeline of the source although its WAL has the beginning of a
// record at the switchpoint. It does nothing unless that record continues in later segments.
//
// Recovery would read the record up to the first missing segment, and then request that segment from the new primary for
// as long as the primary has not reached it. skipIncompleteRecord therefore adds the files that a WAL receiver creates
// first: the history, and the new timeline's segment with the WAL up to the switchpoint. Recovery prefers that segment;
// see XLogFileReadAnyTLI in xlogrecovery.c, and findings/incomplete-record-stalls-standby.sh.
func (d dir) skipIncompleteRecord(ctx context.Context, source rewindSource, segmentSize pg.Bytes) error {
	switchpoint := source.history.Begin()
	wal, err := d.WAL.Open(ctx, switchpoint)
	if err != nil {
		return err
	}
	defer wal.Close()
	if leftAt, isAncestor := source.history.Switchpoint(wal.History().Timeline); !isAncestor || leftAt != switchpoint {
		return nil // the standby has begun the source's timeline, or is more than one timeline behind
	}
	size := pg.LSN(segmentSize)
	begin := switchpoint / size * size
	if pg.EndOfWAL(wal, switchpoint, segmentSize) < begin+size {
		return nil
	}

	segment := make([]byte, size)
	if _, err := wal.ReadAt(segment[:switchpoint-begin], int64(begin)); err != nil {
		return err
	}
	// A start removes a history file that has no segment, so an interruption between the two writes is harmless.
	if err := d.User.WriteFile(history.Path(d.Path, source.timeline), []byte(source.historyFile)); err != nil {
		return err
	}
	name := pg.SegmentName(source.timeline, uint64(begin/size), int64(size))
	return d.User.WriteFile(filepath.Join(d.Path, "pg_wal", name), segment)
}
