package walstore

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
)

const (
	controlFile = "control.json"
	// flushedFile holds a lower bound of the confirmed position. It is not flushed with each commit. It distinguishes
	// damage in the last records from the end of WAL.
	flushedFile = "flushed"
)

// ErrDamaged means that stored WAL is invalid or missing. The store then ends before the damage, and is not complete
// until it has received that WAL again.
var ErrDamaged = errors.New("the stored WAL is damaged")

// control is the content of controlFile. The stored WAL.End is a lower bound.
type control struct {
	WAL         pg.StoredWAL `json:"wal"`
	SegmentSize pg.Bytes     `json:"segment_size"`
	// Version is the primary's server_version.
	Version string `json:"version"`
	// Histories are the primary's history files. A standby archives them, so they must not differ in any byte.
	Histories map[pg.Timeline][]byte `json:"histories,omitempty"`
}

// Store is a directory with WAL. Calls of Receive must not overlap with each other, or with Serve. Tail and State may be
// called at any time.
type Store struct {
	dir     string
	flushed *os.File
	// written is a position after which the files have only zeros. Only Receive uses it.
	written pg.LSN
	// refused is the segment for which there was no room, or zero. Only Receive uses it.
	refused pg.LSN
	// unbroken is a segment up to which no segment but the first has a position between two records, or zero. Only
	// Receive uses it.
	unbroken pg.LSN
	// promised is the content of promiseFile once this process has flushed it. Only Promise uses it.
	promised []byte

	// files is held for reading while a sender reads WAL, and for writing while the stored range shrinks.
	files sync.RWMutex

	mu        sync.Mutex // guards the fields below; it is never held during I/O
	control   control
	streaming bool
	confirmed bool
	busySince time.Time
}

// State is the state of a Store.
type State struct {
	WAL pg.StoredWAL
	// Streaming is set while Receive has a working stream.
	Streaming bool
	// HasConfirmed is set if Receive may have confirmed WAL since Open.
	HasConfirmed bool
	// BusyFor is how long Receive or Promise has been waiting for the disk.
	BusyFor time.Duration
}

// Open opens or creates a store, and validates all of its WAL. Damaged WAL is not an error, but leaves the store
// incomplete. Open returns the errors of strictjson.DecodeFile for the control file, and then changes nothing.
func Open(dir string) (*Store, error) {
	if err := errors.Join(os.MkdirAll(dir, 0o700), syncPath(filepath.Dir(dir))); err != nil {
		return nil, err
	}
	flushed, err := os.OpenFile(filepath.Join(dir, flushedFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	s := &Store{dir: dir, flushed: flushed, written: pg.UnknownLSN}
	if err := s.load(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close releases the files. Receive and Serve must have returned.
func (s *Store) Close() { _ = s.flushed.Close() }

// State returns the current state without accessing the disk.
func (s *Store) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := State{WAL: s.control.WAL, Streaming: s.streaming, HasConfirmed: s.confirmed}
	if !s.busySince.IsZero() {
		state.BusyFor = time.Since(s.busySince)
	}
	return state
}

func (s *Store) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// useDisk makes State.BusyFor count until done is called. Calls must not be nested.
func (s *Store) useDisk() (done func()) {
	s.locked(func() { s.busySince = time.Now() })
	return func() { s.locked(func() { s.busySince = time.Time{} }) }
}

func (s *Store) current() (c control) {
	s.locked(func() { c = s.control })
	return c
}

func (s *Store) segmentsOf(c control) *segments {
	return &segments{dir: s.dir, size: pg.LSN(c.SegmentSize), start: c.WAL.Start, timeline: c.WAL.History.Timeline}
}

// load reads the control file, and finds the end of WAL. Without a control file the store is empty.
func (s *Store) load() error {
	const remedy = "check the disk, and delete the file when the cluster has a primary; the WAL is then received again"
	path := filepath.Join(s.dir, controlFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var c control
	if err := strictjson.DecodeFile(path, text, &c, remedy); err != nil {
		return err
	}
	if reflect.DeepEqual(c, control{}) { // resume saves the zero value
		return nil
	}
	if !pg.ValidSegmentSize(int64(c.SegmentSize)) {
		return fmt.Errorf("%s is %w (invalid segment size): %s", path, strictjson.ErrDamaged, remedy)
	}
	starts, err := listSegments(s.dir)
	for _, start := range starts { // a killed process may have written WAL without flushing it
		err = errors.Join(err, syncPath(segmentPath(s.dir, start)))
	}
	if err != nil {
		return err
	}
	files := s.segmentsOf(c)
	defer files.close()
	// Validate all records, without a limit. WAL is lost if they end before a position that was reached earlier, or if
	// valid pages follow them.
	reached := max(c.WAL.End, s.readFlushed())
	c.WAL.End, _ = files.checkFrom(c.WAL.Start).check(pg.UnknownLSN, pg.UnknownLSN)
	if c.WAL.End < reached || pg.WALBeyondDamage(files, c.WAL.End) != 0 {
		c.WAL.CatchUpTo = pg.UnknownLSN
	}
	s.control = c
	return nil
}

func (s *Store) readFlushed() pg.LSN {
	var b [8]byte
	if _, err := s.flushed.ReadAt(b[:], 0); err != nil {
		return 0
	}
	return pg.LSN(binary.BigEndian.Uint64(b[:]))
}

func (s *Store) writeFlushed(at pg.LSN) error {
	_, err := s.flushed.WriteAt(binary.BigEndian.AppendUint64(nil, uint64(at)), 0)
	return err
}

// save durably replaces the control file.
func (s *Store) save(c control) error {
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(filepath.Join(s.dir, controlFile), text, 0o600, renameio.WithTempDir(s.dir)); err != nil {
		return err
	}
	s.locked(func() { s.control = c })
	return syncPath(s.dir)
}

// markDamaged ends the store at a position, and returns ErrDamaged. The files are unchanged, so Open finds the damage too.
func (s *Store) markDamaged(at pg.LSN) error {
	s.locked(func() { s.control.WAL.End, s.control.WAL.CatchUpTo = min(s.control.WAL.End, at), pg.UnknownLSN })
	return fmt.Errorf("%w after %s", ErrDamaged, at)
}

// resume changes the store to the result of pg.StoredWAL.Resume. The new history is stored last, so that abandoned WAL
// never appears to belong to it. A crash in between leaves the store incomplete.
func (s *Store) resume(next control) error {
	s.files.Lock()
	defer s.files.Unlock()
	defer s.useDisk()()
	empty := next.WAL.End == next.WAL.Start
	if end := s.current().WAL.End; !empty && end < next.WAL.End { // Tail has found damage meanwhile
		return fmt.Errorf("%w after %s", ErrDamaged, end)
	}
	c := s.current()
	discardsWAL := empty || next.WAL.End < c.WAL.End
	if discardsWAL || !c.WAL.Complete() {
		// The store is marked as incomplete before any WAL is removed.
		c.WAL.End = next.WAL.End
		c.WAL.CatchUpTo = pg.UnknownLSN
		if empty {
			c = control{}
		}
		if err := s.save(c); err != nil {
			return err
		}
		// load would take the earlier position for evidence of lost WAL.
		if err := errors.Join(s.writeFlushed(0), s.flushed.Sync()); err != nil {
			return err
		}
	}
	if err := s.trim(next); err != nil || reflect.DeepEqual(next, s.current()) {
		return err
	}
	return s.save(next)
}

// trim durably removes all WAL outside the range of c.
func (s *Store) trim(c control) error {
	starts, err := listSegments(s.dir)
	if err != nil {
		return err
	}
	for _, start := range slices.Backward(starts) {
		if start < c.WAL.Start || start >= c.WAL.End {
			if err := os.Remove(segmentPath(s.dir, start)); err != nil {
				return err
			}
		}
	}
	files, end := s.segmentsOf(c), c.WAL.End
	defer files.close()
	// Zero the rest of the last segment, so that no old record can follow the end of WAL.
	if end%files.size != 0 && s.written > end {
		if err := files.zero(end, min(s.written, files.floor(end)+files.size)); err != nil {
			return err
		}
	}
	s.written, s.unbroken = end, 0
	return syncPath(s.dir)
}

// prune removes the segments that a standby with all WAL up to a position does not need. Such a standby requests the
// whole segment in which its last, possibly incomplete, record begins.
func (s *Store) prune(upTo pg.LSN) error {
	s.files.Lock()
	defer s.files.Unlock()
	c := s.current()
	files := s.segmentsOf(c)
	defer files.close()
	upTo = min(upTo, c.WAL.End)
	for start := files.floor(upTo); start > max(files.start, s.unbroken); start -= files.size {
		// A segment that lies entirely within one record cannot become the first.
		if _, state := pg.FirstRecord(files, start, min(upTo, start+files.size)); state != pg.RecordValid {
			continue
		}
		c.WAL.Start = start
		err := s.save(c)
		for old := files.start; old < start && err == nil; old += files.size {
			err = os.Remove(segmentPath(s.dir, old))
		}
		return err
	}
	// No segment qualifies. The next call need not read these again.
	if upTo > files.start {
		s.unbroken = max(s.unbroken, files.floor(upTo)-files.size)
	}
	return nil
}
