package instance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// monitor caches one session with the server and the results of slow queries. Its other fields
// belong to the goroutine that has put a value into busy.
type monitor struct {
	// busy holds one value while a probe is running.
	busy chan struct{}
	// sessionPID is the result of Instance.SessionPID. Any goroutine may read it.
	sessionPID atomic.Uint32

	conn    *pgx.Conn
	slow    cachedFacts
	size    databaseSize
	walWait walWait
	crashes crashDetector
	// programs compares those of the running server with the installed ones.
	programs program.Comparison
	// warmedUp is the session in which warmUp has run.
	warmedUp *pgx.Conn
}

func (m *monitor) lock(ctx context.Context) error {
	select {
	case m.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *monitor) unlock() { <-m.busy }

// drop closes the session. The next probe opens another.
func (m *monitor) drop() {
	if m.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = m.conn.Close(ctx)
	m.conn = nil
	m.slow = cachedFacts{}
}

// acquireSession takes the cached session, or opens one, which costs PostgreSQL a fork. Return
// it with releaseSession.
func (i *Instance) acquireSession(ctx context.Context) (*pgx.Conn, error) {
	m := &i.monitor
	if err := m.lock(ctx); err != nil {
		return nil, fmt.Errorf("another probe is still running: %w", err)
	}
	conn := m.conn
	m.conn = nil
	m.unlock()
	if conn != nil && conn.Ping(ctx) == nil {
		return conn, nil
	}
	if conn != nil {
		session.Close(conn)
	}
	return i.login().Connect(ctx)
}

func (i *Instance) releaseSession(conn *pgx.Conn) {
	m := &i.monitor
	m.busy <- struct{}{}
	defer m.unlock()
	// A probe may have opened another one, or an ended context may have closed this one.
	if m.conn != nil || conn.IsClosed() || !i.entrance.IsLasting(conn) {
		session.Close(conn)
		return
	}
	m.conn = conn
}

// withCachedSession runs fn in the cached session. fn should be quick, because a probe in the
// meantime opens another session.
func (i *Instance) withCachedSession(ctx context.Context, fn func(*pgx.Conn) error) error {
	conn, err := i.acquireSession(ctx)
	if err != nil {
		return fmt.Errorf("connect to the local PostgreSQL: %w", err)
	}
	defer i.releaseSession(conn)
	return fn(conn)
}

func (m *monitor) close() {
	m.busy <- struct{}{}
	defer m.unlock()
	m.drop()
}

// Probe reads the state of the server. It keeps a session open, so that most probes are one
// round trip. names are the settings whose values the caller wants.
//
// ctx should have a deadline: a server that does not answer until then is ServerUnresponsive. There is
// an error if the server runs but refuses the query, for example because of a wrong password.
// The fields below PID are unknown then. If the postmaster is dead and processes of it are
// left, Probe kills them and reports ServerStopping until they are gone.
func (i *Instance) Probe(ctx context.Context, names []string) (pg.Server, error) {
	if err := i.monitor.lock(ctx); err != nil {
		return pg.Server{}, fmt.Errorf("another probe is still running: %w", err)
	}
	defer i.monitor.unlock()
	if err := i.Attach(ctx); err != nil {
		return pg.Server{}, err
	}
	for {
		server, err := i.probeOnce(ctx, names)
		if !errors.Is(err, errRefused) {
			return server, err
		}
		// The postmaster may have died at this moment. Otherwise it has to refuse twice.
		select {
		case <-time.After(refusedAgain):
		case <-ctx.Done():
			return server, err
		}
		if pid, _ := i.postmaster(); pid == server.PID {
			return i.probeOnce(ctx, names)
		}
	}
}

// Ping returns the state of the server, using a new session. Unlike Probe it kills nothing and waits for no other
// call, so it may run while the server is being changed. With pg.ServerStopped, processes of the server may be left.
func (i *Instance) Ping(ctx context.Context) pg.ServerState {
	if pid, _ := i.postmaster(); pid == 0 {
		return pg.ServerStopped
	}
	if client := i.runningGuard(); client != nil && client.Last().State != guard.Running {
		return pg.ServerStopping // a new session would delay the shutdown
	}
	conn, err := i.login().Connect(ctx)
	if err != nil {
		state, _ := i.classifyFailure(ctx, err) // the next Probe reports the cause
		return state
	}
	session.Close(conn)
	return pg.ServerRunning
}

// errRefused is returned when a postmaster reports that it is ready but refuses connections.
var errRefused = errors.New("PostgreSQL reports that it is ready but refuses connections on its socket")

// refusedAgain is longer than a killed postmaster takes to disappear.
const refusedAgain = 50 * time.Millisecond

func (i *Instance) probeOnce(ctx context.Context, names []string) (pg.Server, error) {
	var server pg.Server
	server.PID, server.Guarded = i.postmaster()
	if server.PID == 0 {
		i.monitor.drop()
		return i.probeStopped(ctx)
	}
	if client := i.runningGuard(); client != nil && client.Last().State == guard.KillingOrphans {
		i.monitor.drop()
		server.State, server.KillingOrphans = pg.ServerStopping, true
		return server, nil
	}
	if client := i.runningGuard(); client != nil && client.Last().State == guard.Stopping {
		i.monitor.drop()
		server.State = pg.ServerStopping // a new session would delay the shutdown
		return server, nil
	}
	answer, err := i.queryServer(ctx, server.PID, names)
	i.monitor.sessionPID.Store(0)
	if conn := i.monitor.conn; conn != nil {
		i.monitor.sessionPID.Store(conn.PgConn().PID())
	}
	if err != nil {
		server.State, err = i.classifyFailure(ctx, err)
		if server.State == pg.ServerStarting {
			server.AwaitedWAL = i.awaitedWAL(ctx)
		}
		i.monitor.crashes.describe(&server, time.Now())
		return server, err
	}
	answer.State, answer.PID, answer.Guarded = pg.ServerRunning, server.PID, server.Guarded
	if client := i.runningGuard(); client != nil && client.Last().State != guard.Running {
		answer.State = pg.ServerStopping
	}
	i.monitor.crashes.describe(&answer, time.Now())
	return answer, nil
}

// probeStopped handles a server without a postmaster. A lock file is left if the postmaster did
// not shut down cleanly, and its other processes may still run: they are killed. But if the
// process that wrote the lock file is alive, it has just started, for example by hand or in
// single-user mode, and is left alone. So is all that runs on data that are not ram's.
func (i *Instance) probeStopped(ctx context.Context) (pg.Server, error) {
	stopped := pg.Server{State: pg.ServerStopped}
	if !i.hasLockFile() {
		return stopped, nil
	}
	left, err := guard.Processes(i.cfg.DataDir)
	if err != nil || len(left) == 0 {
		return stopped, err
	}
	stopping := pg.Server{State: pg.ServerStopping, PID: left[0].PID}
	lock := i.readPostmasterPID()
	if lock.PID == 0 || !i.BelongsToRam() || slices.ContainsFunc(left, func(p guard.Process) bool { return p.PID == lock.PID }) {
		return stopping, nil
	}
	i.logger.Warn().Int("processes", len(left)).Msg("the postmaster is dead and left processes behind; killing them")
	return stopping, guard.KillLeftovers(ctx, i.cfg.DataDir)
}

// queryServer runs query in the cached session. If the session has ended it tries once more in
// a new one.
func (i *Instance) queryServer(ctx context.Context, postmaster int, names []string) (pg.Server, error) {
	m := &i.monitor
	if m.conn != nil && !i.entrance.IsLasting(m.conn) {
		m.drop()
	}
	if m.conn != nil {
		answer, err := i.query(ctx, names)
		if err == nil {
			return answer, nil
		}
		m.drop()
		if ctx.Err() != nil {
			return pg.Server{}, err
		}
	}
	lock := i.readPostmasterPID()
	conn, err := i.login().Connect(ctx)
	m.crashes.add(postmaster, lock, err, time.Now())
	if err != nil {
		return pg.Server{}, err
	}
	m.conn = conn
	answer, err := i.query(ctx, names)
	if err != nil || !i.entrance.IsLasting(conn) {
		m.drop()
	}
	return answer, err
}

const (
	sqlStateCannotConnectNow = "57P03"
	sqlStateAdminShutdown    = "57P01"
	sqlStateCrashShutdown    = "57P02"
)

// classifyFailure returns the state of a server whose query has failed. It uses the error and
// the status in postmaster.pid. It returns an error only for what an operator must correct, not
// for a server that starts, stops or hangs.
func (i *Instance) classifyFailure(ctx context.Context, failure error) (pg.ServerState, error) {
	says := i.readPostmasterPID().Status
	if client := i.runningGuard(); says == "stopping" || client != nil && client.Last().State != guard.Running {
		return pg.ServerStopping, nil
	}
	var refusal *pgconn.PgError
	if errors.As(failure, &refusal) {
		refusals := []string{sqlStateCannotConnectNow, sqlStateAdminShutdown, sqlStateCrashShutdown}
		if slices.Contains(refusals, refusal.Code) {
			// The status is also "ready" while the server recovers from the crash of a session.
			return pg.ServerStarting, nil
		}
		return pg.ServerRunning, fmt.Errorf("probe PostgreSQL: %w", failure)
	}
	if ctx.Err() != nil || errors.Is(failure, os.ErrDeadlineExceeded) || isTimeout(failure) {
		return pg.ServerUnresponsive, nil
	}
	if says == "ready" || says == "standby" {
		return pg.ServerUnresponsive, fmt.Errorf("%w: %w", errRefused, failure)
	}
	return pg.ServerStarting, nil
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}
