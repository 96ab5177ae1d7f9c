package wal

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// IsUnusable reports whether an error means that this host cannot restore a file although the repository is available.
func IsUnusable(err error) bool { return isDamage(err) || errors.Is(err, backup.ErrKey) }

// errInvalidRecord marks a segment that is stored correctly, but at which a recovery would end.
var errInvalidRecord = fmt.Errorf("%w: it has an invalid record", backup.ErrDamaged)

// CheckSegment reads an archived segment, and validates its header, its size and the records that lie entirely within it.
// It returns the errors of backup.Repository.Read.
func (c ClusterHistory) CheckSegment(ctx context.Context, r *backup.Repository, file string, size int64) error {
	err := checkStoredSegment(ctx, r, file, r.SystemID())
	if errors.Is(err, errInvalidRecord) && c.IsAbandoned(file, size) {
		return nil // a timeline can end in the middle of its last segment
	}
	return err
}

func checkStoredSegment(ctx context.Context, r *backup.Repository, file string, id pg.SystemID) error {
	object, err := backup.WALName(file)
	if err != nil {
		return err
	}
	in, err := r.Read(ctx, object)
	if err != nil {
		return err
	}
	defer in.Close()
	return checkRecords(in, file, id)
}

// checkRecords reads a segment to its end. It returns the error of in, or backup.ErrDamaged if the content is invalid.
func checkRecords(in io.Reader, file string, id pg.SystemID) error {
	name, err := pg.ParseWALFile(file)
	if err != nil {
		return err
	}
	s := &streamedSegment{in: in, timeline: name.Timeline}
	h, invalid := readHeader(s, name, id)
	s.start = int64(h.start)
	recordsAreValid := invalid != nil || s.hasValidRecords(h)
	for s.err == nil {
		s.advance()
	}
	switch {
	case !isEOF(s.err):
		return s.err
	case invalid != nil:
		return fmt.Errorf("WAL segment %s: %w: %w", file, backup.ErrDamaged, invalid)
	case s.size != h.segmentSize:
		return fmt.Errorf("WAL segment %s: %w: it does not have %d bytes", file, backup.ErrDamaged, h.segmentSize)
	case !recordsAreValid:
		return fmt.Errorf("WAL segment %s: %w", file, errInvalidRecord)
	}
	return nil
}

// streamedSegment is a pg.WAL that holds one page of a stream, and so can only be read forward.
type streamedSegment struct {
	in       io.Reader
	timeline pg.Timeline
	start    int64 // the offset of its first byte
	page     [8192]byte
	size     int64 // the bytes read so far
	err      error // of the last read
}

func (s *streamedSegment) Timeline() pg.Timeline { return s.timeline }

func (s *streamedSegment) advance() {
	var n int
	n, s.err = io.ReadFull(s.in, s.page[:])
	s.size += int64(n)
}

func (s *streamedSegment) ReadAt(p []byte, offset int64) (int, error) {
	offset -= s.start
	for s.err == nil && s.size <= offset {
		s.advance()
	}
	pageStart := s.size - int64(len(s.page))
	if s.err != nil || offset < pageStart || offset+int64(len(p)) > s.size {
		return 0, io.EOF
	}
	return copy(p, s.page[offset-pageStart:]), nil
}

func (s *streamedSegment) hasValidRecords(h segmentHeader) bool {
	if h.pageSize != int64(len(s.page)) {
		return true // package pg reads only the default size
	}
	end := h.start + pg.LSN(h.segmentSize)
	first, state := pg.FirstRecord(s, h.start, end)
	if state != pg.RecordValid {
		return state == pg.RecordIncomplete
	}
	reached, state := pg.NewRecordChecker(s, first, pg.Bytes(h.segmentSize)).Check(end, end)
	// No record follows a segment switch that began in the previous segment.
	mayEndSwitch := reached == first && first > h.start && first < h.start+headerSize+recordHeaderSize
	return state != pg.RecordDamaged || mayEndSwitch
}
