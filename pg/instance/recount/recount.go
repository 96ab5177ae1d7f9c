// Package recount restores the information from which autovacuum decides that a table needs VACUUM or ANALYZE.
//
// PostgreSQL does not replicate its counters of dead, changed and inserted rows, and discards them in crash recovery.
// Autovacuum then ignores all earlier changes. No function sets the counters, so this package runs the commands that
// recompute them. It keeps no state: a table is pending until it has been processed on the current timeline.
//
// See https://www.postgresql.org/docs/current/monitoring-stats.html#MONITORING-STATS-SETUP.
package recount

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// conflictPoll is about the longest time for which another session waits for a command of this package.
const conflictPoll = 200 * time.Millisecond

// errConflict reports that another session needs, or holds, a lock on the table or the database.
var errConflict = errors.New("lock conflict")

// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
const (
	sqlStateLockTimeout = "55P03"
	sqlStateCanceled    = "57014"
	sqlStateNoTable     = "42P01"
	sqlStateNoDatabase  = "3D000"
)

// Server is a primary.
type Server struct {
	// Connect opens a superuser session in a database, or in any database if the name is empty.
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
	// Log receives a warning for each table on which a command fails. Autovacuum would fail in the same way.
	Log zerolog.Logger
}

// Result counts the commands of one call of Server.Recount.
type Result struct {
	Done int
	// Postponed commands have given way to other sessions. Another call repeats them.
	Postponed int
}

// Naptime returns autovacuum_naptime, or an error if the server is unavailable.
func (s Server) Naptime(ctx context.Context) (time.Duration, error) {
	conn, err := s.Connect(ctx, "")
	if err != nil {
		return 0, err
	}
	defer session.Close(conn)
	var seconds int
	err = conn.QueryRow(ctx, "SELECT setting::int FROM pg_settings WHERE name = 'autovacuum_naptime'").Scan(&seconds)
	return time.Duration(seconds) * time.Second, err
}

// Recount processes the pending tables of all databases, one at a time and at a limited rate. It skips the tables for
// which autovacuum is disabled. A failure in one database does not affect the others, so the result is valid even if
// the error is not nil.
func (s Server) Recount(ctx context.Context) (Result, error) {
	monitor, err := s.Connect(ctx, "")
	if err != nil {
		return Result{}, err
	}
	defer session.Close(monitor)
	r := round{Server: s, monitor: monitor}
	if err := monitor.QueryRow(ctx, promotionQuery).Scan(&r.promotedAt); err != nil {
		return Result{}, fmt.Errorf("find the time of the promotion: %w", err)
	}
	databases, err := session.Databases(ctx, monitor)
	if err != nil {
		return Result{}, fmt.Errorf("list the databases: %w", err)
	}
	var firstErr error
	for _, c := range []command{analyze, vacuum} {
		for _, database := range databases {
			err := r.processDatabase(ctx, database, c)
			if ctx.Err() != nil {
				return r.result, ctx.Err()
			}
			dropped := session.HasCode(err, sqlStateNoDatabase)
			if err != nil && !dropped && firstErr == nil {
				firstErr = fmt.Errorf("database %s: %w", database, err)
			}
		}
	}
	return r.result, firstErr
}

// round is the state of one call of Server.Recount.
type round struct {
	Server
	monitor    *pgx.Conn // detects conflicts while another session runs the commands
	promotedAt time.Time
	result     Result
}

// processDatabase runs a command once for each pending table. A lock conflict ends the session, so it continues with
// the remaining tables in a new one. It gives up if the conflict arose before another table was attempted, as when a
// session waits for the whole database.
func (r *round) processDatabase(ctx context.Context, database string, c command) error {
	attempted := map[uint32]bool{}
	for {
		before := len(attempted)
		err := r.withYieldingSession(ctx, database, func(ctx context.Context, conn *pgx.Conn) error {
			return r.processTables(ctx, conn, c, attempted)
		})
		if !errors.Is(err, errConflict) {
			return err
		}
		r.result.Postponed++
		if len(attempted) == before {
			return nil
		}
	}
}

// processTables runs a command for the pending tables that are not in attempted, and adds them to it.
func (r *round) processTables(ctx context.Context, conn *pgx.Conn, c command, attempted map[uint32]bool) error {
	if _, err := conn.Exec(ctx, settingsQuery, c.costDelay); err != nil {
		return err
	}
	rows, _ := conn.Query(ctx, c.listQuery(), r.promotedAt)
	tables, err := pgx.CollectRows(rows, pgx.RowTo[uint32])
	if err != nil {
		return err
	}
	for _, table := range tables {
		if attempted[table] {
			continue
		}
		attempted[table] = true
		name, err := r.processTable(ctx, conn, c, table)
		_, rejected := errors.AsType[*pgconn.PgError](err)
		switch {
		case err == nil:
			r.result.Done++
		case errors.Is(err, pgx.ErrNoRows):
			// The table is too small or gone, or autovacuum has processed it meanwhile.
		case session.HasCode(err, sqlStateLockTimeout, sqlStateCanceled, sqlStateNoTable):
			// The table is locked, the command was canceled, or the table was renamed or dropped after its name was
			// read.
			r.result.Postponed++
		case rejected && !conn.IsClosed():
			r.Log.Warn().Err(err).Str("database", conn.Config().Database).Str("table", name).
				Msg("could not restore the autovacuum counters of a table; correct the error, and run VACUUM ANALYZE")
		default:
			return err
		}
	}
	return nil
}

// processTable runs c on a table and returns its name. It returns pgx.ErrNoRows if the table no longer needs c.
func (r *round) processTable(ctx context.Context, conn *pgx.Conn, c command, table uint32) (name string, err error) {
	if err := conn.QueryRow(ctx, c.recheckQuery(), r.promotedAt, table).Scan(&name); err != nil {
		return name, err
	}
	_, err = conn.Exec(ctx, c.sql+" "+name)
	return name, err
}

// withYieldingSession runs fn in a new session. If another session waits for that one, it is ended, and the error is
// errConflict. PostgreSQL does this only for autovacuum. An ALTER TABLE would otherwise wait for the command, and all
// queries on the table would wait for the ALTER TABLE.
func (r *round) withYieldingSession(ctx context.Context, database string, fn func(context.Context, *pgx.Conn) error) error {
	conn, err := r.Connect(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	pid := conn.PgConn().PID()
	work, stop := context.WithCancel(ctx) // pgx cancels the statement, and closes the session
	watched := make(chan error, 1)
	go func() {
		defer stop()
		var err error
		for err == nil && clock.Sleep(work, conflictPoll) {
			var conflict bool
			err = r.monitor.QueryRow(ctx, conflictQuery, pid, database).Scan(&conflict)
			if conflict {
				err = errConflict
			}
		}
		watched <- err
	}()
	err = fn(work, conn)
	stop()
	// If the watcher has canceled fn, its error is the cause. It is irrelevant if fn has succeeded.
	if cause := <-watched; err != nil && cause != nil {
		return cause
	}
	return err
}
