package recovery

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

const (
	// maxCheckpointRecord exceeds the size of a checkpoint record with a page header.
	maxCheckpointRecord = 256
	// maxSegmentSize is the largest size of a WAL segment.
	maxSegmentSize = 1 << 30
)

// SendWAL writes the history files and the new WAL segments of a promoted copy as a tar archive. The repository must
// not receive them before the restore is committed. SendWAL returns an error if the copy does not end with the branch.
func (s Staged) SendWAL(ctx context.Context, w io.Writer, b Branch) error {
	operation, _ := s.dir.Operation()
	f, dir := s.load(operation), filepath.Join(s.dir.DataDir(), "pg_wal")
	if f.Stage != stagePromoted || f.Branch != b {
		return errors.New("the staged data has changed")
	}
	control, err := s.r.dir.Control.ReadIn(ctx, s.dir.DataDir())
	if err != nil {
		return err
	}
	entries, err := s.r.dir.User.ReadDir(dir)
	if err != nil {
		return err
	}
	out := tar.NewWriter(w)
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		// Segments after the shutdown checkpoint are only preallocated.
		isNew := file.Kind == pg.WALSegment && file.Timeline >= f.Reached.Timeline &&
			file.StartLSN(int64(control.SegmentSize)) <= b.Checkpoint+maxCheckpointRecord
		if err == nil && (isNew || file.Kind == pg.TimelineHistoryFile) {
			if err := s.sendFile(out, filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	return out.Close()
}

func (s Staged) sendFile(out *tar.Writer, path string) error {
	file, err := s.r.dir.User.OpenRegular(path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := out.WriteHeader(&tar.Header{Name: info.Name(), Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(out, file)
	return err
}

// Follow replays the copy through the promotion of another node's copy, and leaves a standby that is shut down at the
// last checkpoint of that node. It can then stream at once, and cannot replay the abandoned timeline. open returns the
// output of that node's SendWAL. o.Target is ignored. The errors are those of open and of Restore.
func (s Staged) Follow(ctx context.Context, o StageOptions, b Branch, open func() (io.ReadCloser, error)) error {
	f, err := s.resume(ctx, o, func(f stageFile) bool {
		// PostgreSQL rejects a timeline that branches off before the WAL that it has replayed.
		return f.Stage == stageReplayed || f.Stage == stageFollowing && f.Branch.ID == b.ID
	})
	// An earlier call may have done the work.
	if err != nil || f.Branch == b {
		return err
	}
	in, err := open()
	if err != nil {
		return err
	}
	defer in.Close()
	return s.change(ctx, o, &stageFile{Stage: stageFollowing, Branch: b}, func() error {
		if err := s.receiveWAL(tar.NewReader(in)); err != nil {
			return fmt.Errorf("receive the WAL of timeline %d: %w", b.Timeline, err)
		}
		o.Target = Target{Kind: TargetLSN, LSN: b.Checkpoint, Inclusive: true, Timeline: b.Timeline}
		return s.replayStandby(ctx, o)
	})
}

// Replay replays a newly fetched copy up to the target, so that Follow only repeats the WAL since the last checkpoint.
// It leaves any other copy unchanged. The errors are those of Restore.
func (s Staged) Replay(ctx context.Context, o StageOptions) error {
	f, err := s.resume(ctx, o, func(stageFile) bool { return true })
	if err != nil || f.Stage != stageFetched {
		return err
	}
	return s.change(ctx, o, &stageFile{Stage: stageReplayed, Target: o.Target}, func() error {
		// PostgreSQL reports a target at the very end of the WAL as missed. mayBeAtEnd is not nil for that error, which
		// is ignored.
		if err := s.replayStandby(ctx, o); o.Target.mayBeAtEnd(err) == nil {
			return err
		}
		return nil
	})
}

// replayStandby replays the copy up to o.Target, and leaves it shut down in recovery. pg_tblspc is read-only meanwhile,
// so that replay fails at a CREATE TABLESPACE, whose location is not known to be free on this host.
func (s Staged) replayStandby(ctx context.Context, o StageOptions) error {
	as, data := s.r.dir.User, s.dir.DataDir()
	if err := datadir.AllowTablespaces(as, data, false); err != nil {
		return err
	}
	return errors.Join(s.server(o).replayTo(ctx, o.Target, o.RestoreCommand), datadir.AllowTablespaces(as, data, true))
}

// replayTo replays WAL up to a target, and shuts the server down without ending its recovery.
func (s *tempServer) replayTo(ctx context.Context, t Target, restoreCommand string) error {
	report(s.progress, RecoveryProgress{Phase: PhaseRecover})
	if err := errors.Join(s.deriveSettings(ctx), s.signalRecovery()); err != nil {
		return err
	}
	s.recovery = t.settings(restoreCommand)
	s.recovery["recovery_target_action"] = "shutdown"
	err := s.start(ctx)
	switch {
	case err == nil:
		// start succeeds only if the server accepts connections. At the target it would have exited instead.
		s.process.Kill()
		return fmt.Errorf("recover to %s: the server has ended its recovery; see %s", t, s.logFile())
	case s.log == nil:
		// The server was not started at all.
		return err
	case s.log.contains(targetShutdown) && s.process.Wait() == nil:
		// This is the expected outcome: a clean shutdown at the target.
		return s.removeSignals()
	}
	return fmt.Errorf("recover to %s: %w", t, cmp.Or(s.log.targetError(t), err))
}

func (s Staged) receiveWAL(in *tar.Reader) error {
	for {
		header, err := in.Next()
		if err == io.EOF {
			return nil // replay detects a missing file
		}
		if err != nil {
			return err
		}
		if _, err := pg.ParseWALFile(header.Name); err != nil || header.Size > maxSegmentSize {
			return fmt.Errorf("%q is not a WAL file", header.Name)
		}
		content := make([]byte, header.Size)
		if _, err := io.ReadFull(in, content); err != nil {
			return err
		}
		if err := s.r.dir.User.WriteFile(filepath.Join(s.dir.DataDir(), "pg_wal", filepath.Base(header.Name)), content); err != nil {
			return err
		}
	}
}
