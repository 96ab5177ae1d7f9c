package datadir

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// KeepWAL controls whether the diverged WAL of a replaced data directory is preserved. Diverged WAL is WAL with
// transactions that the cluster lacks.
type KeepWAL struct {
	// Reason is recorded with the WAL. If it is empty, no WAL is preserved.
	Reason string
	// Timeline is the cluster's current timeline.
	Timeline pg.Timeline
	// MinGeneration is the lowest generation whose WAL is preserved. An operator has chosen to discard the data of
	// older generations.
	MinGeneration uint64
}

// keepWALOf preserves the diverged WAL of a replaced data directory if that WAL contains transactions. It takes the
// cluster's timeline from keep, because the current control file may come from an old backup.
func (s *KeptStore) keepWALOf(ctx context.Context, path string, keep KeepWAL) error {
	mark, _, err := ReadMarker(s.dir.User, path)
	if err != nil || keep.Reason == "" || mark.Generation < keep.MinGeneration {
		return err
	}
	wal, err := s.divergedWAL(ctx, path, keep.Timeline)
	if err != nil {
		// An interrupted rewind, for example, may leave no control file. The rewind has already preserved the WAL.
		s.dir.Logger.Warn().Err(err).Str("path", path).Msg("could not check a replaced data directory for diverged WAL")
		return ctx.Err()
	}
	if wal.Transactions == 0 {
		return nil
	}
	return s.AddWAL(ctx, path, wal, keep.Reason)
}

// divergedWAL describes the WAL of the directory at path that is outside the history of the given timeline.
func (s *KeptStore) divergedWAL(ctx context.Context, path string, timeline pg.Timeline) (pg.DivergedWAL, error) {
	present, err := s.wal.readHistory(s.dir.Path, timeline)
	if err != nil {
		return pg.DivergedWAL{}, err
	}
	return s.wal.Diverged(ctx, path, present)
}

// AddWAL copies diverged WAL and the timeline history files from the data directory dir to a new directory next to
// Path, which ram never removes automatically. It does nothing if that WAL has already been preserved.
func (s *KeptStore) AddWAL(ctx context.Context, dir string, wal pg.DivergedWAL, reason string) error {
	kept, err := s.List()
	if err != nil || slices.ContainsFunc(kept, func(k pg.KeptFiles) bool {
		return k.WAL != nil && k.WAL.Timeline == wal.Timeline && k.WAL.From == wal.From
	}) {
		return err
	}
	control, err := s.control.ReadIn(ctx, dir)
	if err != nil {
		return err
	}
	at := time.Now().UTC()
	path, err := s.freeName(s.dir.Path+keptWAL, at)
	if err != nil {
		return err
	}
	unfinished := s.unfinishedWAL()
	if err := errors.Join(s.dir.User.RemoveAll(unfinished), s.dir.User.MakeDir(unfinished)); err != nil {
		return err
	}
	defer s.dir.User.RemoveAll(unfinished)
	if err := s.copyWAL(dir, unfinished, wal, int64(control.SegmentSize)); err != nil {
		return fmt.Errorf("keep %s that only this node has: %w; free some space (ramctrl nodes clean %s deletes "+
			"previously kept files)", wal, err, s.dir.Node)
	}
	if err := s.dir.WriteMarker(unfinished, Marker{
		Cluster: s.dir.Cluster, Node: s.dir.Node, Removed: removedText(at, reason),
		Diverged: &wal,
	}); err != nil {
		return err
	}
	if err := s.dir.User.Rename(unfinished, path); err != nil {
		return err
	}
	s.dir.Logger.Warn().Str("path", path).Stringer("wal", wal).Uint32("timeline", uint32(wal.Timeline)).
		Stringer("from", wal.From).Stringer("to", wal.To).Str("reason", reason).Msg("kept WAL that only this node has")
	return s.dir.User.SyncDir(filepath.Dir(path))
}

// unfinishedWAL is the staging directory of AddWAL.
func (s *KeptStore) unfinishedWAL() string { return s.dir.Path + keptWAL + "new" }

// copyWAL copies the segments that contain wal, and all timeline history files.
func (s *KeptStore) copyWAL(dir, to string, wal pg.DivergedWAL, segmentSize int64) error {
	entries, err := s.dir.User.ReadDir(filepath.Join(dir, "pg_wal"))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil {
			continue
		}
		begin := file.StartLSN(segmentSize)
		endsBefore := begin+pg.LSN(segmentSize) <= wal.From
		beginsAfter := begin > wal.To // PostgreSQL preallocates segments beyond the end of WAL
		if file.Kind != pg.TimelineHistoryFile && (endsBefore || beginsAfter) {
			continue
		}
		from := filepath.Join(dir, "pg_wal", entry.Name())
		if err := s.dir.User.CopyFile(from, filepath.Join(to, entry.Name())); err != nil {
			return err
		}
	}
	return s.dir.User.SyncDir(to)
}
