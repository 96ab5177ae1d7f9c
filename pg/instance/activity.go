package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// synchronousCondition is true if commits may wait for standbys. Any session can enable synchronous_commit.
	synchronousCondition = `(NOT pg_is_in_recovery() AND current_setting('synchronous_standby_names') <> '')`

	// reserved_connections is new in PostgreSQL 16.
	activitySettingsQuery = `
SELECT clock_timestamp(), current_setting('max_connections')::int,
  current_setting('superuser_reserved_connections')::int + coalesce(current_setting('reserved_connections', true)::int, 0),
  ` + synchronousCondition

	// pg_blocking_pids briefly locks the whole lock table, so it is called only for the $1 processes that have waited
	// longest. It returns nothing for the startup process, which only waits for exclusive locks on relations.
	// $2 requests the statements.
	backendsQuery = `
SELECT pid, backend_type, coalesce(usename, ''), coalesce(datname, ''), coalesce(application_name, ''),
  coalesce(host(client_addr), ''), coalesce(state, ''), coalesce(wait_event_type, ''), coalesce(wait_event, ''),
  backend_start, xact_start, state_change, age(backend_xmin),
  CASE WHEN wait_event_type = 'Lock' AND backend_type = 'startup'
    THEN ARRAY(SELECT holder.pid FROM pg_locks waiter JOIN pg_locks holder USING (locktype, database, relation)
               WHERE waiter.pid = a.pid AND NOT waiter.granted AND holder.granted AND holder.pid <> a.pid LIMIT 10)
  WHEN wait_event_type = 'Lock'
    AND row_number() OVER (PARTITION BY wait_event_type ORDER BY state_change) <= $1
    THEN (pg_blocking_pids(pid))[1:10] END,
  CASE WHEN $2 THEN coalesce(query, '') ELSE '' END,
  CASE WHEN client_addr IS NULL THEN ''
    WHEN pid IN (SELECT pid FROM pg_stat_ssl WHERE ssl) THEN 'tls'
    WHEN pid IN (SELECT pid FROM pg_stat_gssapi WHERE encrypted) THEN 'gss' ELSE '' END
FROM pg_stat_activity a WHERE backend_type IS NOT NULL AND backend_start IS NOT NULL
ORDER BY xact_start, pid`

	// A cancellation that arrives during a commit ends the wait for standbys, and PostgreSQL then acknowledges the commit
	// (S2). No check of a session can exclude that, because it may reach a commit between the check and the signal. A
	// client of a synchronous primary is therefore never canceled, whatever it is doing. A termination acknowledges
	// nothing, but makes a waiting commit visible to other sessions. See SyncRepWaitForLSN in PostgreSQL's syncrep.c.
	//
	// $3 requests a termination, and $4 is the start of the statement, or null for any.
	signalQuery = `
SELECT CASE
  WHEN backend_type NOT IN ('client backend', 'autovacuum worker') OR pid = pg_backend_pid() THEN 'internal'
  WHEN wait_event = 'SyncRep' THEN 'unreplicated'
  WHEN NOT $3 AND state IS DISTINCT FROM 'active' THEN 'idle'
  WHEN $4::timestamptz IS NOT NULL AND state_change IS DISTINCT FROM $4 THEN 'advanced'
  WHEN $3 THEN CASE WHEN pg_terminate_backend(pid) THEN '' ELSE 'ended' END
  WHEN backend_type = 'client backend' AND ` + synchronousCondition + ` THEN 'synchronous'
  WHEN pg_cancel_backend(pid) THEN ''
  ELSE 'ended' END
FROM pg_stat_activity WHERE pid = $1 AND backend_start = $2`
)

// signalRejections explains the results of signalQuery.
var signalRejections = map[string]string{
	"ended":    "it has ended: see ramctrl sessions",
	"internal": "it is a process of PostgreSQL or ramd, not the session of a client",
	"unreplicated": "its commit waits for a standby, and would become visible although a failover could lose it: " +
		"repair the replication, see ramctrl status",
	"idle":     "it runs no statement: to end its transaction, use ramctrl sessions terminate",
	"advanced": "its statement has ended: see ramctrl sessions",
	"synchronous": "a cancellation could arrive during its commit, which PostgreSQL would then acknowledge without a " +
		"standby: use ramctrl sessions terminate",
}

// The numbers of waiting processes whose blockers are read periodically, and on request.
const (
	sampledWaiters   = 100
	requestedWaiters = 1000
)

// SampleActivity returns the server's processes with their statements, using the cached session. Only the 100
// processes that have waited longest have BlockedBy. It returns an error if it cannot connect or a query fails.
func (mon *Monitor) SampleActivity(ctx context.Context) (activity pg.Activity, err error) {
	err = mon.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		activity, err = readActivity(ctx, conn, sampledWaiters, true)
		if errors.As(err, new(*pgconn.PgError)) {
			// A statement in a database with another encoding may not be convertible.
			activity, err = readActivity(ctx, conn, sampledWaiters, false)
		}
		return err
	})
	return activity, err
}

// Activity is like SampleActivity, but has BlockedBy for up to 1,000 processes, and optionally the statements. It may be
// called at any time, and works if the server has no free connection.
func (mon *Monitor) Activity(ctx context.Context, withStatements bool) (activity pg.Activity, err error) {
	err = mon.sessions.withAnySession(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		activity, err = readActivity(ctx, conn, requestedWaiters, withStatements)
		return err
	})
	return activity, err
}

func readActivity(ctx context.Context, conn *pgx.Conn, waiters int, withStatements bool) (pg.Activity, error) {
	var a pg.Activity
	batch := &pgx.Batch{}
	batch.Queue(backendsQuery, waiters, withStatements).Query(func(rows pgx.Rows) (err error) {
		a.Backends, err = pgx.CollectRows(rows, scanBackend)
		return err
	})
	batch.Queue(activitySettingsQuery).QueryRow(func(row pgx.Row) error {
		return row.Scan(&a.At, &a.MaxConnections, &a.ReservedConnections, &a.Synchronous)
	})
	if err := conn.SendBatch(ctx, batch).Close(); err != nil {
		return pg.Activity{}, fmt.Errorf("read the sessions: %w", err)
	}
	// pg_blocking_pids returns 0 for a prepared transaction. One additional entry with that PID represents them all.
	waitsForPrepared := func(b pg.Backend) bool { return slices.Contains(b.BlockedBy, 0) }
	if slices.ContainsFunc(a.Backends, waitsForPrepared) {
		a.Backends = append(a.Backends, pg.Backend{Type: pg.BackendPrepared})
	}
	return a, nil
}

func scanBackend(row pgx.CollectableRow) (pg.Backend, error) {
	var b pg.Backend
	var transactionStarted, stateChanged pgtype.Timestamptz
	err := row.Scan(&b.PID, &b.Type, &b.User, &b.Database, &b.Application, &b.Client, &b.State, &b.WaitType, &b.WaitEvent,
		&b.Started, &transactionStarted, &stateChanged, &b.SnapshotAge, &b.BlockedBy, &b.Statement, &b.Encryption)
	b.TransactionStarted = transactionStarted.Time
	b.StateChanged = stateChanged.Time
	return b, err
}

// Signal cancels a statement or terminates a session, without waiting for the effect. If that is unsafe or useless, it
// returns the reason with the next action, and sends no signal. It may be called like Activity.
func (mon *Monitor) Signal(ctx context.Context, s pg.BackendSignal) (rejection string, err error) {
	var result string
	stateChanged := pgtype.Timestamptz{Time: s.StateChanged, Valid: !s.StateChanged.IsZero()}
	err = mon.sessions.withAnySession(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, signalQuery, s.PID, s.Started, s.Terminate, stateChanged).Scan(&result)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return signalRejections["ended"], nil
	}
	// An empty result means that the signal was sent, and has no entry.
	return signalRejections[result], err
}

const (
	// requestLoginTimeout limits the login of withAnySession, and borrowTimeout its use of the cached session.
	requestLoginTimeout = 2 * time.Second
	borrowTimeout       = 2 * time.Second
	// borrowPoll is the time between two attempts to get the cached session while ramd uses it.
	borrowPoll = 20 * time.Millisecond
)

// withAnySession runs fn in a new session or, if the login fails, in the cached one. Calls run one at a time, so that
// requests can neither use up the reserved connections nor starve the probes. The cached session is the one that probes
// keep open.
func (ss *Sessions) withAnySession(ctx context.Context, fn func(context.Context, *pgx.Conn) error) error {
	ss.requestMu.Lock()
	defer ss.requestMu.Unlock()
	loginCtx, cancel := context.WithTimeout(ctx, requestLoginTimeout)
	defer cancel()
	conn, loginErr := ss.login().Connect(loginCtx)
	if loginErr == nil {
		defer session.Close(conn)
		return fn(ctx, conn)
	}
	waitCtx, cancel := context.WithTimeout(ctx, borrowTimeout)
	defer cancel()
	for sleep(waitCtx, borrowPoll) == nil {
		if ran, err := ss.cached.borrow(waitCtx, fn); ran {
			return err
		}
	}
	return fmt.Errorf("connect to the local PostgreSQL: %w", loginErr)
}

// borrow runs fn in the session, if that is available. A probe waits meanwhile, because it could not open another one.
// ran is false if ctx is done before the lock is acquired, or if the session is closed or taken by another caller.
func (m *cachedSession) borrow(ctx context.Context, fn func(context.Context, *pgx.Conn) error) (ran bool, err error) {
	if m.lock(ctx) != nil {
		return false, nil
	}
	defer m.unlock()
	if m.conn == nil {
		return false, nil
	}
	// A canceled request would close the session, and a client would take its place.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), borrowTimeout)
	defer cancel()
	return true, fn(ctx, m.conn)
}
