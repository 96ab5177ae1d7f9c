package walstore

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// ErrFull means that there is no room for more WAL, and that the stored WAL is still needed.
var ErrFull = errors.New("the WAL store is full")

// diskReserve is the space that a store leaves free, because the Raft log is usually on the same disk.
const diskReserve = 64 * pg.MB

// makeRoom ensures that the store can grow to the end of the segment that begins at start. It returns ErrFull otherwise.
func (s *Store) makeRoom(src Source, start pg.LSN) error {
	if s.checkRoom(src.Limit, start) != nil {
		// Normally WAL is kept until all promotable standbys have it. A full store also removes the WAL that enough
		// other data nodes, or the archive, have.
		if err := s.prune(src.Retention().Elsewhere); err != nil {
			return err
		}
	}
	err := s.checkRoom(src.Limit, start)
	// retryFull checks the refused segment before the next stream begins.
	s.refused = 0
	if err != nil {
		s.refused = start
	}
	return err
}

// retryFull returns ErrFull if a new stream would end where the previous one did.
func (s *Store) retryFull(src Source) error {
	// No segment was refused, or the store has passed that segment or has been emptied since.
	if wal := s.current().WAL; s.refused < wal.End || wal.End == wal.Start {
		return nil
	}
	return s.makeRoom(src, s.refused)
}

func (s *Store) checkRoom(limit pg.Bytes, start pg.LSN) error {
	c := s.current()
	end := start + pg.LSN(c.SegmentSize)
	if c.WAL.Start.Behind(end) > limit {
		return fmt.Errorf("%w: it has reached its limit of %s", ErrFull, limit.Human())
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(s.dir, &disk); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	if pg.Bytes(disk.Bavail)*pg.Bytes(disk.Bsize) < diskReserve+s.written.Behind(end) {
		return fmt.Errorf("%w: its disk has no more space", ErrFull)
	}
	return nil
}
