package walstore

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// promiseFile holds the result of encodePromise. It is overwritten within one sector, like pg_control, so that a full
// disk does not prevent a failover.
const promiseFile = "promise"

// ErrSuperseded means that the store has promised a later term.
var ErrSuperseded = errors.New("the WAL store has promised a later term")

// Promise durably records that the store accepts no more WAL from the primaries before a term. It returns ErrSuperseded
// for a term before the recorded one, and the caller must then not call Receive. It must not run concurrently with
// Receive or with itself.
//
// group identifies the Raft group that has issued the term. The terms of two groups are not comparable, so a promise to
// another group is replaced, as is a damaged one. A term is the number of a primary's tenure, and increases with each
// change of primary.
func (s *Store) Promise(group string, term uint64) error {
	next := encodePromise(group, term)
	if bytes.Equal(next, s.promised) {
		return nil
	}
	defer s.useDisk()()
	f, err := os.OpenFile(filepath.Join(s.dir, promiseFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	stored := make([]byte, len(next))
	if _, err := f.ReadAt(stored, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	// The checksum matches only if the stored promise is intact and was made to this group.
	if latest := binary.BigEndian.Uint64(stored); latest > term && bytes.Equal(stored, encodePromise(group, latest)) {
		return fmt.Errorf("%w (%d) than that of its assignment (%d)", ErrSuperseded, latest, term)
	}
	// If the write fails, the file's content is unknown, and the next call must not skip it.
	s.promised = nil
	if _, err := f.WriteAt(next, 0); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), syncPath(s.dir)); err != nil {
		return err
	}
	s.promised = next
	return nil
}

// encodePromise returns the term, followed by a checksum of the term and the group.
func encodePromise(group string, term uint64) []byte {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(group), term))
	return append(binary.BigEndian.AppendUint64(nil, term), sum[:]...)
}
