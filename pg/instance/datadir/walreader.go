package datadir

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
)

// WALReader reads the segments in pg_wal as one stream in which offsets are LSNs. It is not safe for concurrent use.
type WALReader struct {
	dir         *Location
	control     pg.ControlData
	segmentSize int64
	history     pg.TimelineHistory
	timelines   map[uint64]pg.Timeline // by segment number
	file        *os.File               // the open segment, whose number is opened; nil before the first read
	opened      uint64
}

// Open returns a reader for the WAL from the given position on. As in recovery, each segment is read from its newest
// timeline, and the timeline never decreases. Segments outside the directory's history are ignored. The caller closes
// the reader. Open returns an error if the control file, pg_wal or a history file cannot be read.
func (w *WAL) Open(ctx context.Context, from pg.LSN) (*WALReader, error) {
	return w.OpenUpTo(ctx, from, math.MaxUint32)
}

// OpenUpTo is like Open, but also ignores the segments of timelines after last.
func (w *WAL) OpenUpTo(ctx context.Context, from pg.LSN, last pg.Timeline) (*WALReader, error) {
	control, err := w.control.Read(ctx)
	if err != nil {
		return nil, err
	}
	segments, err := w.segments()
	if err != nil {
		return nil, err
	}
	r := &WALReader{dir: w.dir, control: control, segmentSize: int64(control.SegmentSize), timelines: map[uint64]pg.Timeline{}}
	r.history, err = w.newestHistory(control, segments)
	if err != nil {
		return nil, err
	}
	// oldest is the highest timeline that has a segment at or before from. Segments of lower timelines are superseded.
	var oldest pg.Timeline
	for _, file := range segments {
		if file.Timeline > last || !r.history.HasSegment(file, r.segmentSize) {
			continue
		}
		number := file.Number(r.segmentSize)
		r.timelines[number] = max(r.timelines[number], file.Timeline)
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

// segments returns the WAL segments in pg_wal, sorted by timeline and position.
func (w *WAL) segments() (files []pg.WALFile, err error) {
	entries, err := w.dir.User.ReadDir(filepath.Join(w.dir.Path, "pg_wal"))
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err == nil && file.Kind == pg.WALSegment {
			files = append(files, file)
		}
	}
	return files, err
}

// newestHistory returns the history of the directory's newest WAL. The control file lags behind, so a later timeline
// counts if it has a segment. The name of a segment proves nothing by itself (S11): the history file of its timeline
// must descend from the timeline in the control file.
func (w *WAL) newestHistory(control pg.ControlData, segments []pg.WALFile) (pg.TimelineHistory, error) {
	reached := max(control.Timeline, control.MinRecoveryEndTimeline)
	for _, file := range slices.Backward(segments) {
		if file.Timeline <= reached {
			break
		}
		h, _, err := history.Read(w.dir.User, w.dir.Path, file.Timeline)
		if err != nil {
			return h, err
		}
		_, descends := h.Switchpoint(reached)
		if descends && h.HasSegment(file, int64(control.SegmentSize)) {
			return h, nil
		}
	}
	h, _, err := history.Read(w.dir.User, w.dir.Path, reached)
	return h, err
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
	return r.Timeline(), end, wal.err
}

// Oldest returns the first position between two records from which pg_wal has all segments up to the latest checkpoint.
// It returns an error if the control file or a segment cannot be read, or ctx is done.
func (w *WAL) Oldest(ctx context.Context) (pg.LSN, error) {
	r, err := w.Open(ctx, 0)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	number := uint64(r.control.Checkpoint) / uint64(r.segmentSize)
	for r.timelines[number-1] != 0 {
		number--
	}
	wal := &checkedWAL{WAL: r, ctx: ctx}
	oldest, _ := pg.FirstRecord(wal, pg.LSN(number)*pg.LSN(r.segmentSize), r.control.Checkpoint)
	return oldest, wal.err
}

// Spans reports whether a record begins before the given position and ends after it. It returns false if the
// segment is missing, or is damaged before that record. It returns the errors of Open and WALReader.Scan.
func (w *WAL) Spans(ctx context.Context, at pg.LSN) (bool, error) {
	r, err := w.Open(ctx, at-1)
	if err != nil {
		return false, err
	}
	defer r.Close()
	wal := &checkedWAL{WAL: r, ctx: ctx}
	return pg.SpansRecord(wal, at, pg.Bytes(r.segmentSize)), wal.err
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

// Scan is pg.ScanWAL for this WAL. Its Checkpoints omit a record that has replaced the one in the control file. It
// returns an error if a segment exists and cannot be read, or ctx is done.
func (r *WALReader) Scan(ctx context.Context, from, to pg.LSN) (pg.WALScan, error) {
	wal := &checkedWAL{WAL: r, ctx: ctx}
	scan := pg.ScanWAL(wal, from, to, pg.Bytes(r.segmentSize))
	i := slices.Index(scan.Checkpoints, r.control.Checkpoint)
	if i >= 0 && !pg.HasCheckpointOf(wal, r.control) {
		scan.Checkpoints = slices.Delete(scan.Checkpoints, i, i+1)
	}
	return scan, wal.err
}

// Scan opens the WAL, and reads it as WALReader.Scan does. The server may be running.
func (w *WAL) Scan(ctx context.Context, from, to pg.LSN) (pg.WALScan, error) {
	newest, err := w.Open(ctx, from)
	if err != nil {
		return pg.WALScan{}, err
	}
	defer newest.Close()
	scan, err := newest.Scan(ctx, from, to)
	parent, isIncomplete := newest.EndsBeforeSwitchpoint(scan)
	if err != nil || !isIncomplete || scan.EndsAt(to) {
		return scan, err
	}
	previous, err := w.OpenUpTo(ctx, from, parent)
	if err != nil {
		return pg.WALScan{}, err
	}
	defer previous.Close()
	again, err := previous.Scan(ctx, from, to)
	if again.End > scan.End {
		return again, err
	}
	return scan, err
}

// EndsBeforeSwitchpoint reports whether a scan has ended before the last timeline begins, and returns the timeline before
// that one. A WAL receiver fills the first segment of a new timeline from its start, so that segment can lack records
// which the segment of the parent has.
func (r *WALReader) EndsBeforeSwitchpoint(scan pg.WALScan) (parent pg.Timeline, isBefore bool) {
	if len(r.history.Ancestors) == 0 {
		return 0, false
	}
	last := r.history.Ancestors[len(r.history.Ancestors)-1]
	return last.Timeline, scan.End < last.LSN
}

// History returns the history of the directory's newest WAL, as of the time when the reader was opened.
func (r *WALReader) History() pg.TimelineHistory { return r.history }

// Timeline returns the last timeline of History.
func (r *WALReader) Timeline() pg.Timeline { return r.history.Timeline }

// Close closes the segment that was read last.
func (r *WALReader) Close() {
	if r.file != nil {
		_ = r.file.Close() // the file is read-only
		r.file = nil
	}
}
