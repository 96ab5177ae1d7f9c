package recovery

import (
	"context"
	"errors"
	"math"

	"github.com/ramhq/ram/pg/instance/datadir"
)

// prepareStandby replays the archive on the fetched backup of a standby, if the node's own server may lack a library
// for that WAL. The removal of a library needs a restart and so a checkpoint, from which that server then continues.
func (r *Recoverer) prepareStandby(ctx context.Context, s *tempServer, o RestoreOptions) error {
	if err := s.deriveSettings(ctx); err != nil {
		return err
	}
	if needed, err := s.mayNeedOtherManagers(ctx); !needed || err != nil {
		return err
	}
	if o.CompleteArchive != nil {
		o.CompleteArchive(ctx)
	}
	if err := r.dir.Staging.ForbidResuming(); err != nil {
		return err
	}
	if err := datadir.AllowTablespaces(r.dir.User, s.dir, false); err != nil {
		return err
	}
	err := s.replayArchive(ctx, o.RecoveryOptions)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		// The directory is that of a crashed standby. The node's own server can stream damaged WAL and create a
		// tablespace. If it fails too, the node is cloned from a server.
		r.dir.Logger.Warn().Err(err).Msg("could not replay the archive with the libraries that it may need; " +
			"the standby replays the rest")
	}
	if err := errors.Join(datadir.AllowTablespaces(r.dir.User, s.dir, true), s.removeSignals()); err != nil {
		return err
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseFlush})
	return r.flushTree(s.dir)
}

// replayArchive replays all available WAL on o.Target.Timeline, without ending the recovery. If that has needed
// libraries, the next start begins at the last replayed checkpoint.
func (s *tempServer) replayArchive(ctx context.Context, o RecoveryOptions) error {
	// Without a target, the server would be promoted. With one that it cannot reach, it exits at the last record.
	target := Target{Kind: TargetLSN, LSN: math.MaxUint64, Inclusive: true, Timeline: o.Target.Timeline}
	err := s.replayTo(ctx, target, o.RestoreCommand)
	atEnd := target.mayBeAtEnd(err)
	if atEnd == nil {
		return err
	}
	if len(s.forReplay) == 0 {
		return nil
	}
	// Only a clean shutdown is certain to perform a restartpoint.
	target.LSN = atEnd.Reached.LSN
	return s.replayTo(ctx, target, o.RestoreCommand)
}
