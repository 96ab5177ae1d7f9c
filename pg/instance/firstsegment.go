package instance

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/ramhq/ram/pg"
)

// completeFirstSegment repairs a standby whose switch to a new timeline was interrupted. The server must be stopped, or
// have no WAL receiver.
//
// The first segment of a timeline repeats the parent's WAL up to the switchpoint, and a standby receives that part again
// (see WalReceiverMain in walreceiver.c). Recovery then reads only the new file. If that ends early, a promotion fails,
// and a restarted standby has less WAL than it has confirmed, or fails to start (see WaitForWALToBecomeAvailable). The
// missing part is therefore copied from the parent's segment, provided that all of its records are valid.
func (i *installation) completeFirstSegment(ctx context.Context) error {
	control, err := i.dir.Control.Read(ctx)
	if err != nil || !control.InRecovery() {
		return err
	}
	wal, err := i.dir.WAL.Open(ctx, control.CheckpointRedo)
	if err != nil {
		return err
	}
	defer wal.Close()
	// The history is that of the newest timeline with a segment, and h.Begin is its switchpoint. Recovery does not read
	// the WAL before the redo position, so an earlier switchpoint needs no repair.
	h := wal.History()
	if h.Begin() <= control.CheckpointRedo {
		return nil
	}
	s := switchSegment{installation: i, size: control.SegmentSize, end: h.Begin()}
	if valid, err := s.isValid(h.Timeline); valid || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, ancestor := range h.Ancestors {
		if ancestor.LSN != s.end { // several timelines may end there
			continue
		}
		if valid, _ := s.isValid(ancestor.Timeline); valid {
			i.logger.Info().Stringer("up_to", s.end).Uint32("timeline", uint32(h.Timeline)).
				Msg("completing the first WAL segment of a timeline from that of its parent")
			return s.copy(ancestor.Timeline, h.Timeline)
		}
	}
	return nil
}

// switchSegment is the part of a WAL segment that precedes the switchpoint end.
type switchSegment struct {
	*installation
	size pg.Bytes // of a whole segment
	end  pg.LSN
}

func (s switchSegment) start() pg.LSN { return s.end - s.end%pg.LSN(s.size) }

func (s switchSegment) path(t pg.Timeline) string {
	return filepath.Join(s.cfg.DataDir, "pg_wal", pg.SegmentName(t, uint64(s.end)/uint64(s.size), int64(s.size)))
}

// isValid reports whether the records that begin in the file of a timeline are valid up to the switchpoint. It returns
// an error if the file cannot be opened.
func (s switchSegment) isValid(t pg.Timeline) (bool, error) {
	file, err := s.dir.User.OpenRegular(s.path(t))
	if err != nil {
		return false, err
	}
	defer file.Close()
	wal := segmentFile{file, s.start(), t}
	at, state := pg.FirstRecord(wal, s.start(), s.end)
	if state == pg.RecordValid {
		_, state = pg.NewRecordChecker(wal, at, s.size).Check(s.end, s.end)
	}
	return state == pg.RecordValid, nil
}

// copy writes in place, because the startup process may have the file open, and the disk may be full.
func (s switchSegment) copy(from, to pg.Timeline) error {
	source, err := s.dir.User.OpenRegular(s.path(from))
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := s.dir.User.OpenOrCreate(s.path(to))
	if err != nil {
		return err
	}
	_, err = io.CopyN(io.NewOffsetWriter(target, 0), source, int64(s.end-s.start()))
	return errors.Join(err, target.Sync(), target.Close())
}

// segmentFile implements pg.WAL for the single segment that begins at start.
type segmentFile struct {
	file     io.ReaderAt
	start    pg.LSN
	timeline pg.Timeline
}

func (f segmentFile) ReadAt(p []byte, lsn int64) (int, error) {
	return f.file.ReadAt(p, lsn-int64(f.start))
}

func (f segmentFile) Timeline() pg.Timeline { return f.timeline }
