package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
)

// DetachedEnd is the end of WAL on a standby that has been disconnected from its primary.
type DetachedEnd struct {
	// LSN is the last received or replayed position, whichever is higher. It is final if AllWALRead is set.
	LSN      pg.LSN
	Timeline pg.Timeline
	// AllWALRead is false if the server has not yet read all WAL on its disk since it started.
	AllWALRead bool
}

var (
	// ErrNotStandby is returned when the server is not a standby.
	ErrNotStandby = errors.New("the server is not in recovery")
	// ErrStillConfigured is returned when the loaded configuration still names a primary.
	ErrStillConfigured = errors.New("primary_conninfo is not empty in the server's configuration")
)

const (
	// detachPoll is the interval at which Detach polls the standby's processes.
	detachPoll = 2 * time.Millisecond
	// reloadTimeout is how long a session may take to show the reloaded configuration.
	reloadTimeout = 2 * time.Second
	// forceReloadAfter is how long Detach waits for evidence that the startup process has reloaded the configuration
	// before it calls forceReload.
	forceReloadAfter = 150 * time.Millisecond
)

// Detach disconnects a running standby from its primary and returns the end of its WAL. The configuration files must
// already have an empty primary_conninfo. After Detach succeeds, the standby acknowledges nothing more to the old
// primary until another primary_conninfo is loaded. Detach works even if replay is paused or blocked.
//
// Detach returns ErrNotStandby if the server is not in recovery, and ErrStillConfigured if primary_conninfo is not
// empty after a reload. It returns ErrReplayStuck if the startup process or the walreceiver hangs; KillStandby then
// disconnects the standby. All waits are bounded by ctx.
func (repl *Replication) Detach(ctx context.Context) (end DetachedEnd, err error) {
	err = repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		f := detacher{Replication: repl, conn: conn}
		if err := f.detach(ctx); err != nil {
			return err
		}
		// The disconnection may have interrupted the transfer of the first segment of a new timeline.
		if err := repl.completeFirstSegment(ctx); err != nil {
			repl.logger.Warn().Err(err).Msg("could not complete the first WAL segment of a new timeline, so a promotion may fail")
		}
		end, err = repl.readEnd(ctx, conn)
		return err
	})
	if err != nil {
		return DetachedEnd{}, fmt.Errorf("disconnect the standby from its primary: %w", err)
	}
	return end, nil
}

// detacher holds the state of one call to Detach.
type detacher struct {
	*Replication
	conn *pgx.Conn // for queries
	// pauseChanged is set once the pause state of replay has been changed; wasPaused is the original state.
	wasPaused, pauseChanged bool
}

// walReaders is the state of the two processes of a standby that read WAL: the startup process,
// which replays it, and the walreceiver.
type walReaders struct {
	startupSample
	recovery bool
	receiver int // process ID, or zero if there is none
	slotSync int // process ID of the slotsync worker (PostgreSQL 17 and later), or zero
	status   string
	paused   bool
}

const walReadersQuery = `
SELECT pg_is_in_recovery(), coalesce(s.pid, 0),
  coalesce((SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver' LIMIT 1), 0),
  coalesce((SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker' LIMIT 1), 0),
  coalesce((SELECT status FROM pg_stat_wal_receiver), ''),
  coalesce(s.wait_event, ''), coalesce(s.wait_event_type, ''),
  CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END,
  pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()
FROM (SELECT 1) one LEFT JOIN pg_stat_activity s ON s.backend_type = 'startup'`

func readWALReaders(ctx context.Context, conn *pgx.Conn) (r walReaders, err error) {
	err = conn.QueryRow(ctx, walReadersQuery).Scan(&r.recovery, &r.pid, &r.receiver, &r.slotSync, &r.status,
		&r.event, &r.eventType, &r.paused, &r.received, &r.replayed)
	return r, err
}

// readConninfoCleared reports whether the session sees an empty primary_conninfo. A backend that has received SIGHUP
// reloads the configuration before its next statement.
func readConninfoCleared(ctx context.Context, conn *pgx.Conn) (recovery, cleared bool, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_is_in_recovery(), current_setting('primary_conninfo') = ''").Scan(&recovery, &cleared)
	return recovery, cleared, err
}

// detach makes the server load the empty primary_conninfo, and waits until the server has no walreceiver and cannot
// start one.
func (f *detacher) detach(ctx context.Context) error {
	if err := f.process.Reload(); err != nil {
		return err
	}
	if err := f.reloadStartup(ctx, f.conn); err != nil {
		return err
	}
	if err := f.awaitConninfoCleared(ctx); err != nil {
		return err
	}
	defer f.restorePause(ctx)
	return f.awaitNoReceiver(ctx)
}

// awaitConninfoCleared waits until this session sees an empty primary_conninfo. It signals the backend directly,
// because the postmaster may be busy forking new backends.
func (f *detacher) awaitConninfoCleared(ctx context.Context) error {
	guard.Signal(f.cfg.DataDir, int(f.conn.PgConn().PID()), syscall.SIGHUP)
	for deadline := time.Now().Add(reloadTimeout); ; {
		recovery, cleared, err := readConninfoCleared(ctx, f.conn)
		switch {
		case err != nil:
			return err
		case !recovery:
			return ErrNotStandby
		case cleared:
			return nil
		case time.Now().After(deadline):
			return ErrStillConfigured
		}
		if err := sleep(ctx, detachPoll); err != nil {
			return err
		}
	}
}

// ReconnectUpstream connects a detached standby to the primary named in its configuration files. Call Process.Reload to
// apply the other settings. Reload alone would also reconnect the standby, but later: its signal goes through the
// postmaster, which is busy with clients that are searching for the new primary. ReconnectUpstream returns
// ErrNotStandby if the server is not in recovery.
func (repl *Replication) ReconnectUpstream(ctx context.Context) error {
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error { return repl.reloadStartup(ctx, conn) })
	if err != nil {
		return fmt.Errorf("follow the primary: %w", err)
	}
	return nil
}

// reloadStartup sends SIGHUP directly to the startup process. The postmaster also forwards the signal on a reload, but
// only a new session could confirm that the postmaster has done so, and forking a backend is slow.
func (repl *Replication) reloadStartup(ctx context.Context, conn *pgx.Conn) error {
	r, err := readWALReaders(ctx, conn)
	if err != nil {
		return err
	}
	if !r.recovery {
		return ErrNotStandby
	}
	if !guard.Signal(repl.cfg.DataDir, r.pid, syscall.SIGHUP) {
		return errors.New("could not signal its startup process, which may have just exited")
	}
	return nil
}

// awaitNoReceiver terminates the walreceiver and waits until the startup process cannot start another.
//
// When the startup process switches from WAL files to streaming, it starts a walreceiver with the primary_conninfo that
// it last read. It reloads the configuration only between records, so having sent SIGHUP guarantees nothing. Any of the
// following observations proves that the startup process will reload before it can start a walreceiver:
//
//   - The startup process is waiting to retry. It has stopped the previous walreceiver, and reloads next.
//   - The standby was streaming after the signal. The startup process reloads before it starts the next walreceiver.
//   - The startup process is waiting for recovery_min_apply_delay. It reloads whenever that wait ends.
//   - The replay position has advanced twice after the signal. The startup process reloads before each record.
//   - The startup process reports that it has paused, in response to a pause request made after the signal.
//
// See WaitForWALToBecomeAvailable in PostgreSQL's source.
func (f *detacher) awaitNoReceiver(ctx context.Context) error {
	begin := time.Now()
	proven := false        // one of the observations above has been made
	forced := false        // forceReload has been called
	var positions []pg.LSN // the distinct replay positions in earlier iterations
	for {
		r, err := readWALReaders(ctx, f.conn)
		if err != nil {
			return err
		}
		if !r.recovery {
			return ErrNotStandby
		}
		if f.pauseChanged && !proven {
			if proven, err = f.hasPaused(ctx); err != nil {
				return err
			}
		}
		waitsAndReloads := r.event == retryWaitEvent || r.event == delayWaitEvent
		// Three distinct positions are two advances.
		advancedTwice := len(positions) > 2
		if r.status == "streaming" || waitsAndReloads || advancedTwice {
			proven = true
		}
		positions = slices.Compact(append(positions, r.replayed))
		if r.slotSync != 0 {
			// Promotion waits for this worker, which may itself be waiting for the old primary.
			guard.Signal(f.cfg.DataDir, r.slotSync, syscall.SIGTERM)
		}
		if r.receiver != 0 {
			guard.Signal(f.cfg.DataDir, r.receiver, syscall.SIGTERM)
		} else if r.status == "" && proven {
			return nil // neither view shows a walreceiver, and the startup process cannot start another
		}
		// A startup process that hangs would never provide a proof.
		if err := f.checkNotStuck(ctx, r.startupSample); err != nil {
			return err
		}
		if !forced && !proven && time.Since(begin) > forceReloadAfter {
			// The receiver had already exited, and replay is paused, blocked or slow.
			forced = true
			if err := f.forceReload(ctx, r); err != nil {
				return err
			}
		}
		if err := sleep(ctx, detachPoll); err != nil {
			return err
		}
	}
}

// forceReload forces a busy startup process to show that it has reloaded the configuration. forceReload requests a
// pause of replay, because the startup process also reloads at the point where it reports the pause.
func (f *detacher) forceReload(ctx context.Context, r walReaders) error {
	if r.blocked() {
		// Client sessions block replay, so the startup process would not reach the point where it pauses.
		return f.terminateClients(ctx, f.conn, "they blocked WAL replay while the standby was being disconnected from its primary")
	}
	f.wasPaused = r.paused
	if r.paused {
		f.pauseChanged = true
		if _, err := f.conn.Exec(ctx, "SELECT pg_wal_replay_resume()"); err != nil {
			return err
		}
	}
	if f.cfg.Major < 14 {
		// Version 13 does not report the pause state. Replay is only resumed, and then runs until it waits for WAL.
		return nil
	}
	f.pauseChanged = true
	_, err := f.conn.Exec(ctx, "SELECT pg_wal_replay_pause()")
	return err
}

// hasPaused reports whether replay has actually paused. Version 13 shows only the request, so the result is false
// there.
func (f *detacher) hasPaused(ctx context.Context) (paused bool, err error) {
	if f.cfg.Major < 14 {
		return false, nil
	}
	err = f.conn.QueryRow(ctx, "SELECT pg_get_wal_replay_pause_state() = 'paused'").Scan(&paused)
	return paused, err
}

// restorePause restores the original pause state of replay. It opens a new session if the cancellation of ctx has
// closed the current one.
func (f *detacher) restorePause(ctx context.Context) {
	if !f.pauseChanged {
		return
	}
	statement := "SELECT pg_wal_replay_resume()"
	if f.wasPaused {
		statement = "SELECT pg_wal_replay_pause()"
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := f.execEvenIfClosed(ctx, statement); err != nil {
		f.logger.Warn().Err(err).Bool("paused before", f.wasPaused).Msg("could not restore the pause state of WAL replay")
	}
}

// execEvenIfClosed runs a statement in the detacher's session, or in a temporary one if that is closed.
func (f *detacher) execEvenIfClosed(ctx context.Context, statement string) (err error) {
	conn := f.conn
	if conn.IsClosed() {
		if conn, err = f.sessions.login().Connect(ctx); err != nil {
			return err
		}
		defer session.Close(conn)
	}
	_, err = conn.Exec(ctx, statement)
	return err
}

// endQuery must check whether all WAL has been read before it reads the position. Otherwise an earlier position could
// be reported as final.
const endQuery = `
SELECT c.complete, pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), c.timeline, c.named,
  coalesce((SELECT min(pid) FROM pg_stat_activity WHERE backend_type = 'startup'), 0)
FROM (SELECT ` + completeExpression + ` AS complete, ` + standbyTimelineExpression + ` AS timeline,
  ` + namedTimelineExpression + ` AS named OFFSET 0) c`

// completeExpression is true once a standby has read all WAL on its disk, which it does before it starts streaming. The
// wait events have the same names in all versions since 13.
const completeExpression = `(pg_last_wal_receive_lsn() IS NOT NULL OR EXISTS (SELECT FROM pg_stat_activity
  WHERE backend_type = 'startup' AND wait_event IN ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream')))`

// standbyTimelineExpression is a timeline that a standby has reached. Without a WAL receiver, the value can be lower
// than the timeline of the standby's newest WAL.
const standbyTimelineExpression = `greatest((SELECT received_tli FROM pg_stat_wal_receiver),
  (SELECT timeline_id FROM pg_control_checkpoint()), (SELECT min_recovery_end_timeline FROM pg_control_recovery()))`

// namedTimelineExpression is the highest timeline in the names of the WAL segments, or zero.
const namedTimelineExpression = `(SELECT coalesce(('x' || max(substr(name, 1, 8)))::bit(32)::int, 0)
  FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$')`

// newestTimeline returns the timeline of a standby's newest WAL. reached is the value of standbyTimelineExpression, and
// named that of namedTimelineExpression.
func (in *installation) newestTimeline(ctx context.Context, reached, named pg.Timeline) (pg.Timeline, error) {
	if named <= reached {
		return reached, nil
	}
	// A segment with a higher timeline in its name may be a leftover of an abandoned timeline, so the history files
	// decide.
	wal, err := in.dir.WAL.Open(ctx, 0)
	if err != nil {
		return 0, fmt.Errorf("read the timeline of the standby: %w", err)
	}
	defer wal.Close()
	return max(reached, wal.Timeline()), nil
}

// readEnd returns the end of a standby's WAL. If the standby has replayed WAL that is outside the history of the
// timeline that it receives, the received WAL does not continue its data. The result is then the replay position, on
// the timeline that divergedOn returns.
func (in *installation) readEnd(ctx context.Context, conn *pgx.Conn) (end DetachedEnd, err error) {
	var received, replayed pg.LSN
	var reached, named pg.Timeline
	var startup int
	if err := conn.QueryRow(ctx, endQuery).Scan(&end.AllWALRead, &received, &replayed, &reached, &named, &startup); err != nil {
		return DetachedEnd{}, fmt.Errorf("read the position of the standby: %w", err)
	}
	end.Timeline, err = in.newestTimeline(ctx, reached, named)
	if err != nil {
		return DetachedEnd{}, err
	}
	end.LSN = max(received, replayed)
	timeline, err := in.divergedOn(ctx, conn, standbyPosition{startup: startup, timeline: end.Timeline, replayed: replayed})
	if timeline != 0 {
		end.Timeline, end.LSN = timeline, replayed
	}
	return end, err
}

// terminateClients terminates all client sessions except ramd's. reason is logged.
func (repl *Replication) terminateClients(ctx context.Context, conn *pgx.Conn, reason string) error {
	var terminated int
	err := conn.QueryRow(ctx, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
		AND NOT (application_name = 'ramd' AND usename = ANY($1) AND client_addr IS NULL)`,
		[]string{pg.OwnSuperuser, pg.Superuser}).Scan(&terminated)
	if err != nil {
		return fmt.Errorf("terminate the client sessions on the standby: %w", err)
	}
	if terminated > 0 {
		repl.logger.Warn().Int("sessions", terminated).Str("why", reason).Msg("terminated client sessions on the standby")
	}
	return nil
}

// sleep waits for d. It returns ctx.Err() if ctx is done first.
func sleep(ctx context.Context, d time.Duration) error {
	if !clock.Sleep(ctx, d) {
		return ctx.Err()
	}
	return nil
}
