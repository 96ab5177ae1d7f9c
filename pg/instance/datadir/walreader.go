package datadir

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ramhq/ram/pg"
)

// WALReader reads the segments in pg_wal as one stream in which offsets are LSNs. It is not safe for concurrent use.
type WALReader struct {
	dir         *Location
	segmentSize int64
	timelines   map[uint64]pg.Timeline // by segment number
	newest      pg.Timeline
	file        *os.File // the open segment, whose number is opened; nil before the first read
	opened      uint64
}

// Open returns a reader for the WAL from the given position on. As in recovery, each segment is read from its newest
// timeline, and the timeline never decreases. The caller closes the reader.
func (w *WAL) Open(ctx context.Context, from pg.LSN) (*WALReader, error) {
	control, err := w.control.Read(ctx)
	if err != nil {
		return nil, err
	}
	entries, err := w.dir.User.ReadDir(filepath.Join(w.dir.Path, "pg_wal"))
	if err != nil {
		return nil, err
	}
	r := &WALReader{dir: w.dir, segmentSize: int64(control.SegmentSize), timelines: map[uint64]pg.Timeline{}}
	// oldest is the highest timeline that has a segment at or before from. Segments of lower timelines are superseded.
	var oldest pg.Timeline
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil || file.Kind != pg.WALSegment {
			continue
		}
		number := file.Number(r.segmentSize)
		r.timelines[number] = max(r.timelines[number], file.Timeline)
		r.newest = max(r.newest, file.Timeline)
		if file.StartLSN(r.segmentSize) <= from {
			oldest = max(oldest, file.Timeline)
		}
	}
	for number, timeline := range r.timelines {
		if timeline < oldest {
			delete(r.timelines, number)
		}
	}
	return r, nil
}

// ReadAt implements io.ReaderAt for a range within one segment. It returns fs.ErrNotExist if the segment is missing.
func (r *WALReader) ReadAt(p []byte, lsn int64) (int, error) {
	number := uint64(lsn / r.segmentSize)
	if r.file == nil || r.opened != number {
		timeline, exists := r.timelines[number]
		if !exists {
			return 0, fs.ErrNotExist
		}
		name := pg.SegmentName(timeline, number, r.segmentSize)
		file, err := r.dir.User.OpenRegular(filepath.Join(r.dir.Path, "pg_wal", name))
		if err != nil {
			return 0, err
		}
		r.Close()
		r.file, r.opened = file, number
	}
	return r.file.ReadAt(p, lsn%r.segmentSize)
}

// End returns the position up to which crash recovery can replay the WAL of a stopped primary, and its timeline.
// See pg.EndOfWAL for the cost. It returns an error if the control file or a segment cannot be read, or ctx is done.
func (w *WAL) End(ctx context.Context) (pg.Timeline, pg.LSN, error) {
	control, err := w.control.Read(ctx)
	if err != nil {
		return 0, 0, err
	}
	r, err := w.Open(ctx, control.Checkpoint)
	if err != nil {
		return 0, 0, err
	}
	defer r.Close()
	wal := &checkedWAL{WAL: r, ctx: ctx}
	end := pg.EndOfWAL(wal, control.Checkpoint, control.SegmentSize)
	return max(r.Timeline(), control.Timeline), end, wal.err
}

// checkedWAL records a failure to read WAL that exists, and fails once ctx is done.
type checkedWAL struct {
	pg.WAL
	ctx context.Context
	err error
}

func (w *checkedWAL) ReadAt(p []byte, lsn int64) (n int, err error) {
	if err = w.ctx.Err(); err == nil {
		n, err = w.WAL.ReadAt(p, lsn)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, io.EOF) {
		w.err = err
	}
	return n, err
}

// Timeline returns the highest timeline of the segments that existed when the reader was opened.
func (r *WALReader) Timeline() pg.Timeline { return r.newest }

// Close closes the segment that was read last.
func (r *WALReader) Close() {
	if r.file != nil {
		_ = r.file.Close() // the file is read-only
		r.file = nil
	}
}
