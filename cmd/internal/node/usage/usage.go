// Package usage reads, on request, which statements have cost the local server the most time, and which databases and
// tables take the most space. It does no work between requests.
package usage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
)

// Reader serves the requests of one node. It is safe for concurrent use. However many requests arrive, it runs one
// reading of statements and one measurement of sizes at a time, each with one session.
type Reader struct {
	statements gate
	// extensionIn is the database in which pg_stat_statements was last found. The gate statements guards it.
	extensionIn string

	sizes gate
	// measured is the latest measurement. The gate sizes guards it.
	measured measurement
	// scanTimeout limits the listing of files in a measurement.
	scanTimeout time.Duration

	// logins has a channel for each database in which a login is in progress. The channel is closed when that ends.
	logins sync.Map
}

// NewReader returns a Reader.
func NewReader() *Reader {
	return &Reader{statements: make(gate, 1), sizes: make(gate, 1), scanTimeout: 7 * time.Second}
}

// gate runs functions one at a time. Its capacity is one.
type gate chan struct{}

var errBusy = errors.New("an earlier request has not finished")

// run runs fn after the earlier calls have ended. If ctx ends first, run returns an error at once, and the caller must
// not read what fn writes. A function that hangs on a disk thus blocks only one goroutine.
func (g gate) run(ctx context.Context, fn func() error) error {
	select {
	case g <- struct{}{}:
	case <-ctx.Done():
		return errBusy
	}
	result := make(chan error, 1)
	go func() {
		defer func() { <-g }()
		result <- fn()
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// limitSession makes the server end a statement even if ramd has disconnected or died. The queries lock only catalogs, so
// they wait only for commands such as VACUUM FULL of a catalog.
const limitSession = "SET statement_timeout = '5s'; SET lock_timeout = '1s'; SET default_transaction_read_only = on"

// withSession runs fn in a new session in a database, or in ramd's usual one if the name is empty.
func (r *Reader) withSession(
	ctx context.Context, inst *instance.Instance, database string, fn func(*pgx.Conn) error,
) error {
	conn, err := r.login(ctx, inst, database)
	if err != nil {
		return fmt.Errorf("connect to the local PostgreSQL: %w", err)
	}
	defer session.Close(conn)
	if _, err := conn.Exec(ctx, limitSession); err != nil {
		return err
	}
	return fn(conn)
}

// loginTimeout limits the wait for a session, so that one database does not use up the time for the others.
const loginTimeout = 3 * time.Second

var errSlowLogin = fmt.Errorf("the login timed out after %s, as it does while a system catalog is locked", loginTimeout)

// login opens a session. At most one login to a database is in progress, even if its request has ended.
//
// A login waits while a catalog of its database is locked, as by VACUUM FULL. No timeout of the server applies to that
// wait, and the server's process does not notice a disconnection. If each request abandoned such a process, they would
// use up max_connections, including the connections that are reserved for superusers.
func (r *Reader) login(ctx context.Context, inst *instance.Instance, database string) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, loginTimeout, errSlowLogin)
	defer cancel()
	ended := make(chan struct{})
	for {
		earlier, inProgress := r.logins.LoadOrStore(database, ended)
		if !inProgress {
			break
		}
		select {
		case <-earlier.(chan struct{}):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	type result struct {
		conn *pgx.Conn
		err  error
	}
	results := make(chan result)
	go func() {
		conn, err := inst.Sessions.ConnectTo(context.WithoutCancel(ctx), database)
		r.logins.Delete(database)
		close(ended)
		select {
		case results <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				session.Close(conn)
			}
		}
	}()
	select {
	case login := <-results:
		return login.conn, login.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// shareOf returns part as a fraction of whole, rounded to four decimals, or zero if whole is.
func shareOf[T ~int64 | ~float64](part, whole T) float64 {
	if whole == 0 {
		return 0
	}
	return math.Round(1e4*float64(part)/float64(whole)) / 1e4
}
