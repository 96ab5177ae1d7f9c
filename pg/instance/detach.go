package instance

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
)

// DetachedEnd is the end of the WAL of a standby that is disconnected from its primary.
type DetachedEnd struct {
	// LSN is the last received or replayed position, whichever is higher. It is final if
	// AllWALRead is set.
	LSN      pg.LSN
	Timeline pg.Timeline
	// AllWALRead is false if the server has been started and has not read all WAL on its disk
	// yet.
	AllWALRead bool
}

var (
	// ErrNotStandby is returned when the server is not a standby.
	ErrNotStandby = errors.New("the server is not in recovery")
	// ErrStillConfigured is returned when the loaded configuration still names a primary.
	ErrStillConfigured = errors.New("primary_conninfo is not empty in the server's configuration")
)

const (
	// detachPoll is how often Detach looks at the standby's processes.
	detachPoll = 2 * time.Millisecond
	// reloadTimeout is how long a session may take to show the reloaded configuration.
	reloadTimeout = 2 * time.Second
	// provokeAfter is how long Detach waits for a sign that the startup process has read the
	// configuration before it provokes one.
	provokeAfter = 150 * time.Millisecond
)

// Detach disconnects a running standby from its primary. The configuration files must already
// have an empty primary_conninfo. After Detach has succeeded, the standby acknowledges nothing
// more to the old primary until files with another primary_conninfo are loaded. Detach works
// while replay is paused or blocked.
//
// The error is ErrNotStandby or ErrStillConfigured if the standby cannot be disconnected. All waiting
// ends with ctx.
func (repl *Replication) Detach(ctx context.Context) (end DetachedEnd, err error) {
	err = repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		f := detacher{Replication: repl, conn: conn}
		if err := f.detach(ctx); err != nil {
			return err
		}
		end, err = readEnd(ctx, conn)
		return err
	})
	if err != nil {
		return DetachedEnd{}, fmt.Errorf("disconnect the standby from its primary: %w", err)
	}
	return end, nil
}

// detacher is one call of Detach.
type detacher struct {
	*Replication
	conn *pgx.Conn // for queries
	// pausing is set once detacher has changed the pause state of replay; wasPaused is the
	// state before.
	wasPaused, pausing bool
}

// walReaders is the state of the two processes of a standby that read WAL: the startup process,
// which replays it, and the walreceiver.
type walReaders struct {
	recovery         bool
	startup          int // process ID
	receiver         int // process ID, or zero if there is none
	slotSync         int // process ID of the slotsync worker, which copies logical slots from version 17 on
	status           string
	event, eventType string // the wait event of the startup process
	paused           bool
}

const walReadersQuery = `
SELECT pg_is_in_recovery(), coalesce(s.pid, 0),
  coalesce((SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver' LIMIT 1), 0),
  coalesce((SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker' LIMIT 1), 0),
  coalesce((SELECT status FROM pg_stat_wal_receiver), ''),
  coalesce(s.wait_event, ''), coalesce(s.wait_event_type, ''),
  CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END
FROM (SELECT 1) one LEFT JOIN pg_stat_activity s ON s.backend_type = 'startup'`

func readWALReaders(ctx context.Context, conn *pgx.Conn) (r walReaders, err error) {
	err = conn.QueryRow(ctx, walReadersQuery).Scan(&r.recovery, &r.startup, &r.receiver, &r.slotSync, &r.status, &r.event, &r.eventType, &r.paused)
	return r, err
}

// readConninfoCleared reports whether a session sees an empty primary_conninfo. A session that
// was told to reload the configuration does so before its next statement.
func readConninfoCleared(ctx context.Context, conn *pgx.Conn) (recovery, cleared bool, err error) {
	err = conn.QueryRow(ctx, "SELECT pg_is_in_recovery(), current_setting('primary_conninfo') = ''").Scan(&recovery, &cleared)
	return recovery, cleared, err
}

// blocked reports whether replay waits for a client's session. Version 19 renamed BufferPin to BufferCleanup.
func (r walReaders) blocked() bool {
	return r.eventType == "Lock" || r.eventType == "BufferPin" || r.event == "BufferPin" || r.event == "BufferCleanup" ||
		r.event == "RecoveryConflictSnapshot" || r.event == "RecoveryConflictTablespace"
}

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

// awaitConninfoCleared waits until this session sees an empty primary_conninfo. It signals the
// session itself, because the postmaster may first have to fork many new sessions.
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

// ReconnectUpstream connects a disconnected standby to the primary that its configuration files name. Call
// Reload for the other settings. Reload alone would connect it too, but late, because the
// postmaster is busy with clients that look for the new primary. The error is ErrNotStandby if
// the server is not a standby.
func (repl *Replication) ReconnectUpstream(ctx context.Context) error {
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error { return repl.reloadStartup(ctx, conn) })
	if err != nil {
		return fmt.Errorf("follow the primary: %w", err)
	}
	return nil
}

// reloadStartup tells the startup process to reload its configuration. The postmaster does that
// too after a reload, but only a session forked later could prove it, and a fork takes time.
func (repl *Replication) reloadStartup(ctx context.Context, conn *pgx.Conn) error {
	r, err := readWALReaders(ctx, conn)
	switch {
	case err != nil:
		return err
	case !r.recovery:
		return ErrNotStandby
	case !guard.Signal(repl.cfg.DataDir, r.startup, syscall.SIGHUP):
		return errors.New("could not signal its startup process, which may have just ended")
	}
	return nil
}

// awaitNoReceiver ends the walreceiver and waits until the startup process cannot start another
// one.
//
// The startup process starts a walreceiver with the primary_conninfo that it read last, when it
// changes from WAL files to streaming. It reads a changed configuration only between records,
// so a signal alone proves nothing. Each of these proves that it reads the configuration before
// it could start a walreceiver:
//
//   - It waits to retry. Then it reads the configuration next, and has ended the
//     previous walreceiver.
//   - It was streaming after the signal. Before the next walreceiver it reads the
//     configuration.
//   - It reports that it has paused, after a request to pause that followed the signal.
func (f *detacher) awaitNoReceiver(ctx context.Context) error {
	begin, proven := time.Now(), false
	for provoked := false; ; {
		r, err := readWALReaders(ctx, f.conn)
		if err != nil {
			return err
		}
		if !r.recovery {
			return ErrNotStandby
		}
		if f.pausing && !proven {
			if proven, err = f.hasPaused(ctx); err != nil {
				return err
			}
		}
		proven = proven || r.status == "streaming" || r.event == retryWaitEvent
		if r.slotSync != 0 {
			// A promotion waits for this process, and it waits for an answer of the old primary.
			guard.Signal(f.cfg.DataDir, r.slotSync, syscall.SIGTERM)
		}
		if r.receiver != 0 {
			guard.Signal(f.cfg.DataDir, r.receiver, syscall.SIGTERM)
		} else if r.status == "" && proven {
			return nil
		}
		if !provoked && !proven && time.Since(begin) > provokeAfter {
			provoked = true
			if err := f.provokeRead(ctx, r); err != nil {
				return err
			}
		}
		if err := sleep(ctx, detachPoll); err != nil {
			return err
		}
	}
}

// provokeRead makes a busy startup process prove that it has read the configuration. PostgreSQL
// reports a pause of replay at a point where it also reads the configuration. Version 13 does
// not report pauses, so there a paused replay is resumed until it waits for WAL. If replay is
// blocked by sessions, they are terminated.
func (f *detacher) provokeRead(ctx context.Context, r walReaders) error {
	if r.blocked() {
		return f.terminateClients(ctx, f.conn, "they blocked WAL replay while the standby was being disconnected from its primary")
	}
	f.wasPaused = r.paused
	if r.paused {
		f.pausing = true
		if _, err := f.conn.Exec(ctx, "SELECT pg_wal_replay_resume()"); err != nil {
			return err
		}
	}
	if f.cfg.Major < 14 {
		return nil
	}
	f.pausing = true
	_, err := f.conn.Exec(ctx, "SELECT pg_wal_replay_pause()")
	return err
}

func (f *detacher) hasPaused(ctx context.Context) (paused bool, err error) {
	if f.cfg.Major < 14 {
		return false, nil
	}
	err = f.conn.QueryRow(ctx, "SELECT pg_get_wal_replay_pause_state() = 'paused'").Scan(&paused)
	return paused, err
}

// restorePause restores the pause state of replay. If ctx has ended, the session is closed too,
// and restorePause opens another.
func (f *detacher) restorePause(ctx context.Context) {
	if !f.pausing {
		return
	}
	statement := "SELECT pg_wal_replay_resume()"
	if f.wasPaused {
		statement = "SELECT pg_wal_replay_pause()"
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	conn, err := f.conn, error(nil)
	if conn.IsClosed() {
		if conn, err = f.sessions.login().Connect(ctx); err == nil {
			defer session.Close(conn)
		}
	}
	if err == nil {
		_, err = conn.Exec(ctx, statement)
	}
	if err != nil {
		f.logger.Warn().Err(err).Bool("paused before", f.wasPaused).Msg("could not restore the pause state of WAL replay")
	}
}

// endQuery must find out whether all WAL was read before it reads the position.
const endQuery = `
SELECT c.complete, coalesce(pg_last_wal_receive_lsn()::text, ''), coalesce(pg_last_wal_replay_lsn()::text, ''), c.timeline
FROM (SELECT ` + completeExpression + ` AS complete, ` + standbyTimelineExpression + ` AS timeline OFFSET 0) c`

// completeExpression is true when a standby has read all WAL on its disk, which it has before
// it starts to stream. The wait events have the same names in all versions since 13.
const completeExpression = `(pg_last_wal_receive_lsn() IS NOT NULL OR EXISTS (SELECT FROM pg_stat_activity
  WHERE backend_type = 'startup' AND wait_event IN ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream')))`

// standbyTimelineExpression is the timeline of the newest WAL of a standby. The control file is
// updated late, so the names of the WAL segments count too.
const standbyTimelineExpression = `greatest((SELECT received_tli FROM pg_stat_wal_receiver),
  (SELECT timeline_id FROM pg_control_checkpoint()), (SELECT min_recovery_end_timeline FROM pg_control_recovery()),
  (SELECT ('x' || max(substr(name, 1, 8)))::bit(32)::int FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'))`

func readEnd(ctx context.Context, conn *pgx.Conn) (DetachedEnd, error) {
	var received, replayed string
	var timeline int32
	var frozen DetachedEnd
	if err := conn.QueryRow(ctx, endQuery).Scan(&frozen.AllWALRead, &received, &replayed, &timeline); err != nil {
		return DetachedEnd{}, fmt.Errorf("read the position of the standby: %w", err)
	}
	for _, text := range []string{received, replayed} {
		lsn, err := pg.ParseLSN(text)
		if err != nil {
			return DetachedEnd{}, err
		}
		frozen.LSN = max(frozen.LSN, lsn)
	}
	frozen.Timeline = pg.Timeline(timeline)
	return frozen, nil
}

// terminateClients terminates all client sessions except ramd's.
func (repl *Replication) terminateClients(ctx context.Context, conn *pgx.Conn, why string) error {
	var ended int
	err := conn.QueryRow(ctx, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
		AND NOT (application_name = 'ramd' AND usename = ANY($1) AND client_addr IS NULL)`,
		[]string{pg.OwnSuperuser, pg.Superuser}).Scan(&ended)
	if err != nil {
		return fmt.Errorf("terminate the client sessions on the standby: %w", err)
	}
	if ended > 0 {
		repl.logger.Warn().Int("sessions", ended).Str("why", why).Msg("terminated client sessions on the standby")
	}
	return nil
}

// sleep waits for d, or until ctx ends, and then returns its error.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
