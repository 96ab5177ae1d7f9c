package walstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// pageSize is XLOG_BLCKSZ.
const pageSize = 8 << 10

// segments accesses the segment files of a store, and implements pg.WAL. A file is named after its first position, and
// is filled with zeros beyond the end of WAL. It is not safe for concurrent use.
type segments struct {
	dir      string
	size     pg.LSN
	start    pg.LSN // nothing is read before it
	timeline pg.Timeline

	file      *os.File // the latest file, or nil
	fileStart pg.LSN
	// readErr is the latest error of ReadAt that does not show WAL to be missing, and so may be transient.
	readErr error
}

func segmentPath(dir string, start pg.LSN) string {
	return filepath.Join(dir, fmt.Sprintf("%016X", uint64(start)))
}

// listSegments returns the first positions of the segment files, in ascending order.
func listSegments(dir string) (starts []pg.LSN, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if start, err := strconv.ParseUint(e.Name(), 16, 64); err == nil {
			starts = append(starts, pg.LSN(start))
		}
	}
	return starts, err
}

func (s *segments) floor(at pg.LSN) pg.LSN { return at - at%s.size }

// open makes file the segment that contains a position.
func (s *segments) open(at pg.LSN) (err error) {
	if s.file == nil || s.fileStart != s.floor(at) {
		s.close()
		s.fileStart = s.floor(at)
		s.file, err = os.OpenFile(segmentPath(s.dir, s.fileStart), os.O_RDWR, 0)
	}
	return err
}

func (s *segments) close() {
	if s.file != nil {
		_ = s.file.Close() // only flushed WAL counts
		s.file = nil
	}
}

func (s *segments) Timeline() pg.Timeline { return s.timeline }

// ReadAt reads within one segment.
func (s *segments) ReadAt(p []byte, position int64) (n int, err error) {
	at := pg.LSN(position)
	if at < s.start {
		return 0, io.EOF
	}
	if err = s.open(at); err == nil {
		n, err = s.file.ReadAt(p, int64(at%s.size))
	}
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrNotExist) {
		s.readErr = err
	}
	return n, err
}

// checker validates the WAL of a store in steps, and reads each page once.
type checker struct {
	files *segments
	// valid is the end of the last valid record, or where the checker began.
	valid pg.LSN
	// records is nil until the checker has begun. It stays nil while the WAL from the start of the store to the page
	// searched belongs to a record that began earlier.
	records  *pg.RecordChecker
	searched pg.LSN
}

// checkFrom returns a checker that begins at the end of a record or at the start of the store.
func (s *segments) checkFrom(at pg.LSN) *checker { return &checker{files: s, valid: at, searched: at} }

// check validates records until it has reached the position stop. The WAL ends at end. It returns the end of the last
// valid record, and pg.RecordValid or the state of the next record.
func (c *checker) check(stop, end pg.LSN) (_ pg.LSN, state pg.RecordState) {
	if c.records == nil && c.valid == c.files.start {
		// The store begins at a segment boundary, which may be within a record. That record cannot be validated, and is
		// skipped.
		if c.valid >= end {
			return c.valid, pg.RecordValid
		}
		first, state := pg.FirstRecord(c.files, c.searched, end)
		if state == pg.RecordIncomplete {
			c.searched = end - end%pageSize
		}
		if state != pg.RecordValid {
			return c.valid, state
		}
		c.valid = first
	}
	if c.records == nil {
		c.records = pg.NewRecordChecker(c.files, c.valid, pg.Bytes(c.files.size))
	}
	c.valid, state = c.records.Check(stop, end)
	return c.valid, state
}

// create makes file a new segment. Its blocks are allocated, so that flushes need not update the file system's journal.
func (s *segments) create(start pg.LSN) error {
	s.close()
	if err := os.WriteFile(segmentPath(s.dir, start), nil, 0o600); err != nil {
		return err
	}
	if err := s.zero(start, start+s.size); err != nil {
		return err
	}
	return syncPath(s.dir)
}

// zero durably overwrites a range within one segment.
func (s *segments) zero(from, to pg.LSN) error {
	if err := s.open(from); err != nil {
		return err
	}
	// Larger writes make Linux cache the file in large folios, each of which is flushed as a whole.
	zeros := make([]byte, 8<<10)
	for at := from; at < to; at += pg.LSN(len(zeros)) {
		if _, err := s.file.WriteAt(zeros[:min(pg.LSN(len(zeros)), to-at)], int64(at%s.size)); err != nil {
			return err
		}
	}
	return s.sync()
}

func (s *segments) sync() error {
	if err := unix.Fdatasync(int(s.file.Fd())); err != nil {
		return &os.PathError{Op: "fdatasync", Path: s.file.Name(), Err: err}
	}
	return nil
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
