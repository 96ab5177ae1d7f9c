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
	"golang.org/x/sync/singleflight"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/instance/session"
)

// Monitor observes the server: its state, statistics and conditions.
type Monitor struct {
	*installation
	process  *Process
	sessions *Sessions

	diagnosis
	statistics statistics
	// requirements is from the latest call of CheckDatabases.
	requirements atomic.Pointer[requirementsByDatabase]
	// probeSession is the idle session of WriteProbe, or nil.
	probeSession atomic.Pointer[probeSession]
	// writeActivity is nil unless the latest WriteProbe has succeeded.
	writeActivity atomic.Pointer[writeActivity]
	// flushes has the write of FlushDisks that is in progress.
	flushes singleflight.Group
}

// cachedSession caches one session with the server and the results of slow queries. Its fields are guarded by busy.
type cachedSession struct {
	// busy is a lock that can be acquired with a context. It contains one value while the lock is held.
	busy chan struct{}
	// sessionPID is the result of Monitor.SessionPID. Any goroutine may read it.
	sessionPID atomic.Uint32
	// takenAt is when acquireSession last took conn, or nil. Any goroutine may read it.
	takenAt atomic.Pointer[time.Time]

	conn    *pgx.Conn
	slow    cachedFacts
	size    databaseSize
	walWait walWait
	crashes crashDetector
	// programs compares the binaries of the running server with the installed ones.
	programs program.Comparison
	// warmedUp is the session in which warmUp has run.
	warmedUp *pgx.Conn
}

func (m *cachedSession) lock(ctx context.Context) error {
	select {
	case m.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *cachedSession) unlock() { <-m.busy }

// wasJustTaken reports whether acquireSession has taken the session within the last second.
func (m *cachedSession) wasJustTaken() bool {
	at := m.takenAt.Load()
	return at != nil && time.Since(*at) < time.Second
}

// drop closes the session. The next probe opens another.
func (m *cachedSession) drop() {
	if m.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = m.conn.Close(ctx)
	m.conn = nil
	m.slow = cachedFacts{}
}

func (m *cachedSession) close() {
	m.busy <- struct{}{}
	defer m.unlock()
	m.drop()
}

// Probe reads the state of the server, including the settings listed in names. It keeps a session open, so that most
// probes take one round trip.
//
// ctx should have a deadline: a server that does not respond in time is reported as ServerUnresponsive. Probe returns
// an error if the server is running but rejects the query, for example because of a wrong password; the fields after
// PID are then unknown. If the postmaster has died and left child processes behind, Probe kills them and reports
// ServerStopping until they have exited.
func (mon *Monitor) Probe(ctx context.Context, names []string) (pg.Server, error) {
	for {
		server, err := mon.lockAndProbe(ctx, names)
		// On a server without a free connection, the probe can only wait until the cached session is returned.
		awaitsSession := session.HasCode(err, sqlStateTooManyConnections) && mon.sessions.cached.wasJustTaken()
		if !awaitsSession || sleep(ctx, refusedRetryDelay) != nil {
			return server, err
		}
	}
}

// lockAndProbe runs probeOnce under the lock of the cached session. If a connection is refused, it probes once more if
// the postmaster is still the same, and otherwise starts over.
func (mon *Monitor) lockAndProbe(ctx context.Context, names []string) (pg.Server, error) {
	if err := mon.sessions.cached.lock(ctx); err != nil {
		return pg.Server{}, fmt.Errorf("another probe is still running: %w", err)
	}
	defer mon.sessions.cached.unlock()
	// A previous ramd process may have started the guard.
	if err := mon.process.Attach(ctx); err != nil {
		return pg.Server{}, err
	}
	for {
		server, err := mon.probeOnce(ctx, names)
		if !errors.Is(err, errRefused) {
			return server, err
		}
		// The postmaster may have just died. Retry, and report the error only if the connection is refused again.
		select {
		case <-ctx.Done():
			return server, err
		case <-mon.process.PostmasterExited(): // a failover is waiting for this result
		case <-time.After(refusedRetryDelay):
		}
		if pid, _ := mon.process.postmaster(); pid == server.PID {
			return mon.probeOnce(ctx, names)
		}
	}
}

// Ping returns the state of the server, using a new session. Unlike Probe, it kills nothing and waits for no other
// call, so it may run while the server is being changed. Server processes may remain even if it returns
// pg.ServerStopped.
func (mon *Monitor) Ping(ctx context.Context) pg.ServerState {
	if pid, _ := mon.process.postmaster(); pid == 0 {
		return pg.ServerStopped
	}
	if mon.process.guardState() != guard.Running {
		return pg.ServerStopping // a new session would delay the shutdown
	}
	if mon.process.Suspended(ctx) {
		return pg.ServerUnresponsive
	}
	conn, err := mon.sessions.login().Connect(ctx)
	if err != nil {
		state, _ := mon.classifyFailure(ctx, err) // the next Probe reports the cause
		return state
	}
	session.Close(conn)
	return pg.ServerRunning
}

// errRefused is returned when a postmaster reports that it is ready but refuses connections.
var errRefused = errors.New("PostgreSQL reports that it is ready but refuses connections on its socket")

// refusedRetryDelay is the delay before a refused connection is retried. It exceeds the time that a killed postmaster
// takes to exit.
const refusedRetryDelay = 50 * time.Millisecond

// probeOnce is one attempt of Probe. The caller must hold the lock of the cached session. If the query fails, the
// result has the state that classifyFailure derives, even together with an error.
func (mon *Monitor) probeOnce(ctx context.Context, names []string) (pg.Server, error) {
	var server pg.Server
	server.PID, server.Guarded = mon.process.postmaster()
	if server.PID == 0 {
		mon.sessions.cached.drop()
		if crashes := &mon.sessions.cached.crashes; crashes.pid != 0 {
			exit, _ := guard.ReadExit(mon.process.exitFile()) // there is none if the guard was killed
			crashes.addExit(exit, time.Now())
		}
		return mon.probeStopped(ctx)
	}
	if state := mon.process.guardState(); state == guard.Stopping || state == guard.KillingOrphans {
		mon.sessions.cached.drop() // a session would delay the shutdown
		server.State = pg.ServerStopping
		server.KillingOrphans = state == guard.KillingOrphans
		return server, nil
	}
	if mon.process.Suspended(ctx) {
		mon.sessions.cached.drop() // the guard has terminated it
		server.State = pg.ServerUnresponsive
		return server, nil
	}
	result, err := mon.queryServer(ctx, server.PID, names)
	mon.sessions.cached.sessionPID.Store(0)
	if conn := mon.sessions.cached.conn; conn != nil {
		mon.sessions.cached.sessionPID.Store(conn.PgConn().PID())
	}
	if err != nil {
		server.State, err = mon.classifyFailure(ctx, err)
		if server.State == pg.ServerStarting {
			// A starting server accepts no queries, so its progress is read from its files and process titles.
			mon.describeStarting(ctx, &server)
		}
		cached := &mon.sessions.cached
		now := time.Now()
		// Add the recent crashes of child processes, from which the postmaster recovers without exiting.
		cached.crashes.describe(&server, now)
		if server.CrashRecoveryFor > 0 {
			as, log := mon.currentLog()
			server.CrashSignal = serverlog.CrashSignal(serverlog.Read(as, log, 0))
		}
		// describeStarting has searched for the startup process.
		hasStartupProcess := cached.walWait.reads.pid != 0
		server.RecoveryAbandoned = cached.crashes.isAbandoned(server, hasStartupProcess, now)
		return server, err
	}
	result.State = pg.ServerRunning
	result.PID = server.PID
	result.Guarded = server.Guarded
	// A shutdown may have begun during the query.
	if mon.process.guardState() != guard.Running {
		result.State = pg.ServerStopping
	}
	mon.sessions.cached.crashes.describe(&result, time.Now())
	return result, nil
}

// probeStopped handles a server without a postmaster. A leftover lock file means that the postmaster did not shut down
// cleanly, so probeStopped kills any remaining child processes. It kills nothing if ram does not manage the data
// directory, or if the process that wrote the lock file is alive. Such a process was just started, for example manually
// or in single-user mode.
func (mon *Monitor) probeStopped(ctx context.Context) (pg.Server, error) {
	stopped := pg.Server{State: pg.ServerStopped}
	if !mon.hasLockFile() {
		return stopped, nil
	}
	left, err := guard.Processes(mon.cfg.DataDir)
	if err != nil || len(left) == 0 {
		return stopped, err
	}
	stopping := pg.Server{State: pg.ServerStopping, PID: left[0].PID}
	lock := mon.readPostmasterPID()
	if lock.PID == 0 || !mon.process.IsManaged() || slices.ContainsFunc(left, func(p guard.Process) bool { return p.PID == lock.PID }) {
		return stopping, nil
	}
	mon.logger.Warn().Int("processes", len(left)).Msg("killing the orphaned processes of a dead postmaster")
	return stopping, guard.KillLeftovers(ctx, mon.cfg.DataDir)
}

// queryServer runs query in the cached session, or in a new one if there is none. It retries once in a new session if
// the cached session fails or the new one is terminated, because neither shows that the server has a problem: any
// superuser can call pg_terminate_backend, and a single backend may be suspended.
func (mon *Monitor) queryServer(ctx context.Context, postmaster int, names []string) (pg.Server, error) {
	m := &mon.sessions.cached
	// A session with a fallback role is replaced periodically, so that the preferred role is tried again.
	if m.conn != nil && !mon.sessions.loginCache.IsReusable(m.conn) {
		m.drop()
	}
	wasCached := m.conn != nil
	firstCtx := ctx
	if wasCached {
		var cancel context.CancelFunc
		firstCtx, cancel = cancelIfSuspended(ctx, m.conn)
		defer cancel()
	}
	result, err := mon.connectAndQuery(firstCtx, postmaster, names)
	if err == nil || ctx.Err() != nil {
		return result, err
	}
	if wasCached || session.HasCode(err, sqlStateAdminShutdown) {
		return mon.connectAndQuery(ctx, postmaster, names)
	}
	return result, err
}

// connectAndQuery opens the cached session if necessary, and runs query. It closes the session after an error,
// or if LoginCache.IsReusable rejects it.
func (mon *Monitor) connectAndQuery(ctx context.Context, postmaster int, names []string) (pg.Server, error) {
	m := &mon.sessions.cached
	if m.conn == nil {
		// The crash detector needs the state of the file from before the connection attempt.
		lock := mon.readPostmasterPID()
		conn, err := mon.sessions.login().Connect(ctx)
		m.crashes.add(postmaster, lock, err, time.Now())
		if err != nil {
			return pg.Server{}, err
		}
		m.conn = conn
	}
	result, err := mon.query(ctx, names)
	if err != nil || !mon.sessions.loginCache.IsReusable(m.conn) {
		m.drop()
	}
	return result, err
}

const (
	sqlStateTooManyConnections = "53300"
	sqlStateCannotConnectNow   = "57P03"
	sqlStateAdminShutdown      = "57P01"
	sqlStateCrashShutdown      = "57P02"
)

// classifyFailure derives the state of a server from a failed query and the status in postmaster.pid. It returns an
// error only for problems that an operator must correct, not for a server that is starting, stopping or hung.
func (mon *Monitor) classifyFailure(ctx context.Context, failure error) (pg.ServerState, error) {
	file := mon.readPostmasterPID()
	if file.Status == "stopping" || mon.process.guardState() != guard.Running {
		return pg.ServerStopping, nil
	}
	// This check comes second, because the lock file and the guard both disappear when the server exits.
	if pid, _ := mon.process.postmaster(); pid == 0 {
		return pg.ServerStopping, nil // the next probe shows whether any process is left
	}
	if session.HasCode(failure, sqlStateCannotConnectNow, sqlStateAdminShutdown, sqlStateCrashShutdown) {
		return pg.ServerStarting, nil // the status is also "ready" while the server recovers from a backend crash
	}
	if _, fromServer := errors.AsType[*pgconn.PgError](failure); fromServer {
		return pg.ServerRunning, fmt.Errorf("probe PostgreSQL: %w", failure)
	}
	netErr, isNetErr := errors.AsType[net.Error](failure)
	networkTimeout := isNetErr && netErr.Timeout()
	if ctx.Err() != nil || errors.Is(failure, os.ErrDeadlineExceeded) || networkTimeout {
		return pg.ServerUnresponsive, nil
	}
	// The connection has failed without a response or a timeout. That is normal only until the server is ready.
	if file.Ready() {
		return pg.ServerUnresponsive, fmt.Errorf("%w: %w", errRefused, failure)
	}
	return pg.ServerStarting, nil
}
