package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// Endpoint is the Unix socket of a temporary server, with a role and a database that it accepts.
type Endpoint struct {
	SocketDir      string
	Port           int
	Role, Database string
}

const (
	pausePoll = 20 * time.Millisecond
	// inspectionStopTimeout limits the shutdown after an inspection. A server that is killed recovers at its next start.
	inspectionStopTimeout = 10 * time.Second
)

// Inspect replays the copy up to the target, and serves read-only sessions there. It calls serving, and stops the
// server when that returns. The context of serving ends with ctx, or when the server exits. The copy usually stays in
// recovery, so that a later target needs only the additional WAL. The errors are those of Restore.
func (s Staged) Inspect(ctx context.Context, o StageOptions, serving func(context.Context, Endpoint)) error {
	if err := o.check(); err != nil {
		return err
	}
	f, err := s.resume(ctx, o, func(f stageFile) bool { return s.precedes(ctx, f, o.Target) })
	if err != nil {
		return err
	}
	server := s.server(o)
	// A hot standby would stop at each record that raises a limit such as max_connections, so the WAL is replayed first.
	var atEnd *TargetError
	f = stageFile{Stage: stageReplayed, Target: o.Target}
	if err := s.change(ctx, o, &f, func() error {
		err := s.r.protectTablespaces(server.dir, func() error { return server.replayTo(ctx, o.Target, o.RestoreCommand) })
		// PostgreSQL reports a target at the very end of the WAL as missed. awaitPause determines whether it was
		// reached.
		if atEnd = o.Target.mayBeAtEnd(err); atEnd != nil {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	return s.r.protectTablespaces(server.dir, func() error {
		if err := server.startPaused(ctx, o); err != nil {
			return err
		}
		defer func() {
			stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), inspectionStopTimeout)
			defer cancel()
			_ = server.stop(stop) // see inspectionStopTimeout
		}()
		var endpoint Endpoint
		if endpoint, f.Reached, err = server.awaitPause(ctx, atEnd); err != nil {
			return err
		}
		if err := s.save(f); err != nil {
			return err
		}
		return server.serve(ctx, func(ctx context.Context) { serving(ctx, endpoint) })
	})
}

// precedes reports whether a replayed copy is known not to have passed a target. PostgreSQL does not detect every
// target that precedes the restartpoint from which it resumes.
func (s Staged) precedes(ctx context.Context, f stageFile, t Target) bool {
	control, err := s.r.dir.Control.ReadIn(ctx, s.dir.DataDir())
	from := f.Target
	switch {
	case f.Stage != stageReplayed, err != nil, !control.InRecovery(): // a session may have ended the recovery
		return false
	case from.Kind == TargetImmediate:
		// The end of the backup precedes every valid target.
		return true
	case from.Timeline != t.Timeline, f.Reached.LSN == 0:
		// Positions on different timelines cannot be compared, and zero means that the position was not recorded.
		return false
	case t.Before != 0:
		// Before is an LSN at which recovery stops in place of the target.
		return t.Before >= f.Reached.LSN
	case t.Kind == TargetLSN:
		sameTarget := t.LSN == from.LSN && t.Inclusive == from.Inclusive
		return t.LSN >= f.Reached.LSN || sameTarget
	case t.Kind == TargetTime:
		passed := cmp.Or(from.Time, f.Reached.Time)
		return !passed.IsZero() && !t.Time.Before(passed)
	}
	return false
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
		return datadir.RemoveIfExists(s.r.dir.User, filepath.Join(s.dir, recoverySignal))
	}
	return fmt.Errorf("recover to %s: %w", t, cmp.Or(s.log.targetError(t), err))
}

// startPaused starts a hot standby that pauses at the target of the preceding replayTo.
func (s *tempServer) startPaused(ctx context.Context, o StageOptions) error {
	control, err := s.r.dir.Control.ReadIn(ctx, s.dir)
	if err != nil {
		return err
	}
	s.overrides = map[string]string{
		"hot_standby": "on", "recovery_target_action": "pause", "fsync": "on", "max_parallel_workers": "0",
		"default_transaction_read_only": "on", // see awaitPause
	}
	// A hot standby needs settings such as max_connections at least as high as in the WAL that it replays.
	for name, limit := range o.Limits {
		before, _ := strconv.ParseInt(s.settings[name], 10, 64)
		s.overrides[name] = strconv.FormatInt(max(limit, before, control.StandbyMinimum().Of(name)), 10)
	}
	// Unlike an archive recovery, a standby keeps running if the WAL ends exactly at the target.
	if err := s.r.dir.Conf.SetSignalFile(filepath.Join(s.dir, datadir.StandbySignal), true); err != nil {
		return err
	}
	return s.start(ctx)
}

// awaitPause waits until a hot standby has paused or, if atEnd is not nil, has replayed the last record.
//
// A server that accepts no connections at the target ends its recovery instead of pausing; see recoveryPausesHere in
// PostgreSQL's xlogrecovery.c. That happens during a transaction with more than 64 subtransactions. It has the data of the
// target nevertheless.
func (s *tempServer) awaitPause(ctx context.Context, atEnd *TargetError) (e Endpoint, at datadir.Recovered, err error) {
	conn, err := s.session(ctx, "")
	if err != nil {
		return e, at, err
	}
	defer session.Close(conn)
	e = Endpoint{SocketDir: s.r.dir.State.SocketDir(), Port: s.port, Role: conn.Config().User, Database: conn.Config().Database}
	const query = `SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_is_wal_replay_paused() ELSE true END,
		pg_catalog.pg_last_wal_replay_lsn(), pg_catalog.pg_last_xact_replay_timestamp()`
	for clock.Sleep(ctx, pausePoll) {
		var paused bool
		var position pg.LSN
		var commit *time.Time
		if err := conn.QueryRow(ctx, query).Scan(&paused, &position, &commit); err != nil {
			return e, at, fmt.Errorf("wait for the staged server to reach its target: %w", err)
		}
		at.LSN = position
		if commit != nil {
			at.Time = commit.UTC()
		}
		// atEnd.Reached.LSN is the start of the last record of the WAL. If that record ends before the target, the
		// target was really missed.
		replayedLastRecord := atEnd != nil && position > atEnd.Reached.LSN
		switch {
		case replayedLastRecord && position < atEnd.Target.LSN:
			return e, at, atEnd
		case replayedLastRecord, paused:
			return e, at, nil
		}
	}
	return e, at, ctx.Err()
}

// serve calls use with a context that ends when the server exits, and returns an error if it has.
func (s *tempServer) serve(ctx context.Context, use func(context.Context)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(s.failure(s.process.Wait())) }()
	use(ctx)
	return context.Cause(ctx)
}
