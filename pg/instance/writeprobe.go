package instance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
)

// writeProbeQuery commits a message on a primary if $1 is set or the server is active. It is active if a transaction has
// begun to write since the counter was $2, if one still does, or if a standby is missing: the leader then needs WAL in
// order to see whether commits are confirmed.
//
// The session has synchronous_commit = local. From PostgreSQL 18 on, log_connections is a list or a Boolean.
const writeProbeQuery = `
SELECT CASE WHEN NOT pg_is_in_recovery() AND ($1 OR active) THEN pg_logical_emit_message(true, 'ram', '') END IS NOT NULL,
  active, counter, lower(current_setting('log_connections')) NOT IN ('', 'off', 'false', 'no', '0')
FROM (SELECT age('3'::xid) AS counter, age('3'::xid) <> $2
  OR EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE backend_xid IS NOT NULL)
  OR EXISTS (SELECT FROM pg_get_replication_slots() WHERE NOT active AND starts_with(slot_name, $3)) AS active
  OFFSET 0) s`

const (
	// loginInterval is the time between the logins of WriteProbe. loggedLoginInterval applies if the server logs them. A
	// session cannot disable log_connections for itself, because PostgreSQL applies its options after the authentication.
	loginInterval, loggedLoginInterval = 7 * time.Second, 30 * time.Second
	// idleAfter is how long WriteProbe keeps committing after the last activity. Recovery to a time needs a later commit.
	idleAfter = time.Minute
)

// writeActivity is the result of a successful WriteProbe.
type writeActivity struct {
	postmaster int
	// counter is that of writeProbeQuery, including the probe's own transaction.
	counter  int32
	activeAt time.Time
}

// suspensionPoll is how often a probe without a response checks whether the server is suspended.
const suspensionPoll = 100 * time.Millisecond

// ErrSuspended is returned by WriteProbe for a server that cannot respond, because an old guard has suspended it.
var ErrSuspended = errors.New("PostgreSQL is suspended, because its lease has expired")

// probeSession is a session of WriteProbe.
type probeSession struct {
	conn   *pgx.Conn
	opened time.Time
	// lifetime is how long after that time it is reused.
	lifetime time.Duration
}

// WriteProbe opens a new session and, on a primary, commits a WAL record that must be flushed to the local disk. It
// does not wait for standbys. If the server or its disk hangs, WriteProbe returns an error when ctx is done. It shares
// no session or lock with Probe, so neither delays the other.
//
// An idle primary gets no commit, so that its archive does not grow.
//
// It reuses its session for some seconds, unless a probe fails or the postmaster may be hung.
// It returns ErrSuspended if the guard suspends the server before the probe has succeeded.
func (mon *Monitor) WriteProbe(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		if clock.Poll(ctx, suspensionPoll, func() bool { return mon.process.Suspended(ctx) }) {
			cancel(ErrSuspended)
		}
	}()
	err := mon.probeWrite(ctx)
	if err != nil && errors.Is(context.Cause(ctx), ErrSuspended) {
		return ErrSuspended
	}
	return err
}

func (mon *Monitor) probeWrite(ctx context.Context) error {
	if kept := mon.takeProbeSession(); kept != nil {
		err := mon.writeIn(ctx, kept)
		if err == nil || ctx.Err() != nil {
			return err
		}
		// The session may have been terminated, which does not show that the server has a problem.
	}
	conn, err := mon.sessions.login().Connect(ctx)
	if err != nil {
		return fmt.Errorf("write probe: open a session: %w", err)
	}
	return mon.writeIn(ctx, &probeSession{conn: conn, opened: time.Now()})
}

// takeProbeSession returns the session of the previous probe, or nil if this probe must log in.
func (mon *Monitor) takeProbeSession() *probeSession {
	kept := mon.probeSession.Swap(nil)
	if kept == nil {
		return nil
	}
	// Only a login shows whether a postmaster that is stopped, busy or waiting for a disk still accepts connections.
	pid, _ := mon.process.postmaster()
	stat, err := processStat(pid)
	postmasterSleeps := err == nil && stat.State == "S"
	if postmasterSleeps && time.Since(kept.opened) < kept.lifetime {
		return kept
	}
	session.Close(kept.conn)
	return nil
}

// writeIn runs one probe, and then keeps or closes its session.
func (mon *Monitor) writeIn(ctx context.Context, s *probeSession) error {
	// A probe that fails leaves no result, so the next one commits.
	last := mon.writeActivity.Swap(nil)
	if pid, _ := mon.process.postmaster(); last == nil || last.postmaster != pid {
		last = &writeActivity{postmaster: pid, activeAt: time.Now()}
	}
	var committed, active, logsLogins bool
	row := s.conn.QueryRow(ctx, writeProbeQuery, pgx.QueryExecModeExec,
		time.Since(last.activeAt) < idleAfter, last.counter, pg.SlotPrefix)
	if err := row.Scan(&committed, &active, &last.counter, &logsLogins); err != nil {
		session.Close(s.conn)
		return fmt.Errorf("write probe: %w", err)
	}
	if committed {
		last.counter++
	}
	if active {
		last.activeAt = time.Now()
	}
	mon.writeActivity.Store(last)
	s.lifetime = loginInterval
	if logsLogins {
		s.lifetime = loggedLoginInterval
	}
	// The session is kept only if its role and database permit that. A concurrent probe may have stored its own.
	keep := mon.sessions.loginCache.IsReusable(s.conn)
	if !keep || !mon.probeSession.CompareAndSwap(nil, s) {
		session.Close(s.conn)
	}
	return nil
}

// Commit commits a WAL record on a primary, even an idle one. It does not wait for standbys.
func (mon *Monitor) Commit(ctx context.Context) error {
	return mon.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT pg_logical_emit_message(true, 'ram', '')")
		return err
	})
}

func (mon *Monitor) closeProbeSession() {
	if kept := mon.probeSession.Swap(nil); kept != nil {
		session.Close(kept.conn)
	}
}

// flushFile is the name of the files of FlushDisks. Base backups and pg_rewind omit files with this prefix.
const flushFile = "pgsql_tmp.ram"

// FlushDisks writes, flushes and removes a small file in the data directory and in pg_wal. It needs no response from the
// server, and so distinguishes a stalled disk from a hung server. If ctx is done first, the write continues, and later calls
// wait for it. It returns guard.ErrNotRunning without a postmaster, because the directory may then be about to be replaced.
func (mon *Monitor) FlushDisks(ctx context.Context) error {
	done := mon.flushes.DoChan(flushFile, func() (any, error) { return nil, mon.flushDisks() })
	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (mon *Monitor) flushDisks() error {
	if guard.Postmaster(mon.cfg.DataDir) == 0 {
		return guard.ErrNotRunning
	}
	for _, dir := range []string{"pg_wal", "."} {
		path := filepath.Join(mon.cfg.DataDir, dir, flushFile)
		if err := mon.dir.User.WriteFile(path, []byte("\n")); err != nil {
			return err
		}
		if err := mon.dir.User.Remove(path); err != nil {
			return err
		}
	}
	return nil
}
