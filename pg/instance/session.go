package instance

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/instance/session"
)

// Sessions opens superuser sessions on the server, and keeps one open for probes and urgent commands.
type Sessions struct {
	*installation
	process *Process

	password     atomic.Pointer[string] // password of the superuser; never nil
	externalRole atomic.Pointer[string] // see SetExternalRole; nil for none
	loginCache   session.LoginCache
	cached       cachedSession
	requestMu    sync.Mutex // serializes withAnySession
}

// SetExternalRole sets the superuser with which ramd logs in to an externally managed server that is to be adopted. If
// no role is set, ramd does not log in to such a server.
func (ss *Sessions) SetExternalRole(role string) { ss.externalRole.Store(&role) }

// ExternalServer returns the server that is running on the data directory if it was not started by ramd and uses
// another socket directory. The boolean reports whether there is such a server.
func (ss *Sessions) ExternalServer() (outside.Server, bool) {
	if ss.process.runningGuard() != nil {
		return outside.Server{}, false
	}
	s, found := outside.Find(ss.dir.User, ss.cfg.DataDir)
	return s, found && s.SocketDir != ss.SocketDir()
}

// login returns the connection parameters for the server. While a server is being adopted, an external role is set.
// ramd logs in with it until it has restarted the server itself, and afterwards keeps it as a fallback, because its own
// roles may not exist yet.
func (ss *Sessions) login() session.Config {
	originalRole := ""
	if role := ss.externalRole.Load(); role != nil && *role != "" {
		if s, is := ss.ExternalServer(); is {
			login := s.Login(ss.dir.User, *role, ss.cfg.Major)
			login.LoginCache = &ss.loginCache
			return login
		}
		originalRole = *role
	}
	return session.Config{
		SocketDir: ss.SocketDir(), Port: ss.cfg.Port, Host: ss.cfg.address(), Password: ss.superuserPassword(),
		Major: ss.cfg.Major, LoginCache: &ss.loginCache, OriginalRole: originalRole, As: ss.dir.User,
	}
}

// RunningSettings returns the current settings of the server started by ramd.
func (ss *Sessions) RunningSettings(ctx context.Context) ([]pg.RunningSetting, error) {
	// Role selects peer authentication, and Plain omits the session settings that would hide those of the server.
	login := session.Config{
		SocketDir: ss.SocketDir(), Port: ss.cfg.Port, Major: ss.cfg.Major, Role: pg.OwnSuperuser,
		As: ss.dir.User, Plain: true,
	}
	conn, err := login.Connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to the local PostgreSQL: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	return outside.Settings(ctx, conn)
}

// DelegateLease lets the guard renew the lease with a session of its own, and returns the time for which the lease is
// valid now. It returns guard.ErrNotRunning if the server has no guard; see guard.Client.Delegate for other errors.
func (ss *Sessions) DelegateLease(ctx context.Context, d guard.Delegation) (left time.Duration, err error) {
	client := ss.process.runningGuard()
	if client == nil {
		return 0, fmt.Errorf("delegate the lease: %w %s under a guard", guard.ErrNotRunning, ss.cfg.DataDir)
	}
	settings := pg.SessionSettings(ss.cfg.Major)
	settings["application_name"] = "ramd"
	return client.Delegate(ctx, d, guard.Login{
		SocketDir: ss.SocketDir(), Port: ss.cfg.Port, Role: pg.OwnSuperuser, Password: ss.superuserPassword(),
		Database: pg.Database, Settings: settings,
	})
}

// Connect opens a superuser session in a default database. The caller must close it.
func (ss *Sessions) Connect(ctx context.Context) (*pgx.Conn, error) { return ss.login().Connect(ctx) }

// ConnectTo opens a superuser session in the given database. The caller must close it.
func (ss *Sessions) ConnectTo(ctx context.Context, database string) (*pgx.Conn, error) {
	return ss.login().ConnectTo(ctx, database)
}

// withSession runs fn in a new session, so that a slow fn does not delay probes.
func (ss *Sessions) withSession(ctx context.Context, fn func(*pgx.Conn) error) error {
	conn, err := ss.login().Connect(ctx)
	if err != nil {
		return fmt.Errorf("connect to the local PostgreSQL: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	return fn(conn)
}

// SetSuperuserPassword sets the password for ramd's future logins. It does not alter the role.
func (ss *Sessions) SetSuperuserPassword(password string) { ss.password.Store(&password) }

func (ss *Sessions) superuserPassword() string { return *ss.password.Load() }

// acquireSession takes the cached session or, at the cost of a fork, opens a new one. Return it with releaseSession.
func (ss *Sessions) acquireSession(ctx context.Context) (*pgx.Conn, error) {
	m := &ss.cached
	if err := m.lock(ctx); err != nil {
		return nil, fmt.Errorf("another probe is still running: %w", err)
	}
	conn := m.conn
	if conn != nil {
		m.conn = nil
		// A probe that finds no free connection meanwhile then waits for this session; see Monitor.Probe.
		m.takenAt.Store(new(time.Now()))
	}
	m.unlock()
	if conn != nil {
		pingCtx, cancel := cancelIfSuspended(ctx, conn)
		defer cancel()
		if conn.Ping(pingCtx) == nil {
			return conn, nil
		}
		session.Close(conn)
	}
	return ss.login().Connect(ctx)
}

// cancelIfSuspended returns a context that also ends if the backend of conn is suspended, as by SIGSTOP or a debugger.
// Such a backend shows nothing about the server, and the caller needs its remaining time for another session. A backend
// that is merely slow is awaited, because a new one would be slower.
func cancelIfSuspended(ctx context.Context, conn *pgx.Conn) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	pid := int(conn.PgConn().PID())
	// The delay spares the usual query the reading of /proc.
	check := time.AfterFunc(suspensionPoll, func() {
		// See "state" in proc_pid_stat(5).
		if stat, err := processStat(pid); err == nil && strings.EqualFold(stat.State, "T") {
			cancel()
		}
	})
	return ctx, func() {
		check.Stop()
		cancel()
	}
}

// releaseSession makes conn the cached session, or closes it. IsReusable rejects a session in template1, and after a
// minute one with a fallback role.
func (ss *Sessions) releaseSession(conn *pgx.Conn) {
	m := &ss.cached
	m.busy <- struct{}{}
	defer m.unlock()
	// A probe may have opened another session, or a canceled context may have closed this one.
	if m.conn != nil || conn.IsClosed() || !ss.loginCache.IsReusable(conn) {
		session.Close(conn)
		return
	}
	m.conn = conn
}

// closeCachedSession closes the cached session, for whose exit a shutdown would otherwise wait.
func (ss *Sessions) closeCachedSession(ctx context.Context) {
	m := &ss.cached
	if m.lock(ctx) != nil {
		return
	}
	defer m.unlock()
	if m.conn != nil {
		session.Close(m.conn)
		m.conn = nil
	}
}

// withCachedSession runs fn in the cached session. fn should be quick, because a probe in the
// meantime opens another session.
func (ss *Sessions) withCachedSession(ctx context.Context, fn func(*pgx.Conn) error) error {
	conn, err := ss.acquireSession(ctx)
	if err != nil {
		return fmt.Errorf("connect to the local PostgreSQL: %w", err)
	}
	defer ss.releaseSession(conn)
	return fn(conn)
}
