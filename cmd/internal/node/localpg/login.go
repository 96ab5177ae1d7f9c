package localpg

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
)

// CheckLogin opens and closes a session. It returns an error if the server does not respond, or rejects the login for a
// permanent reason. It may be called at any time.
func (m *Manager) CheckLogin(ctx context.Context) error {
	inst := m.Server.Opened() // the agent may be changing to another instance
	if inst == nil {
		return errors.New("PostgreSQL has not been observed yet")
	}
	pid := m.latest.Observation().Server.PID
	// The empty name selects ramd's usual database.
	conn, err := inst.Sessions.ConnectTo(ctx, "")
	if err == nil {
		session.Close(conn)
	}
	m.logins.record(pid, err, time.Now())
	if fault := session.LoginFault(err); fault != "" {
		return errors.New(fault)
	}
	// The server has responded, and its reason is temporary or concerns only this role.
	if errors.As(err, new(*pgconn.PgError)) {
		return nil
	}
	return err
}

// CheckResponse applies to a standby the test that an unresponsive primary fails. It returns when the disks have
// completed a test write and the server has responded to a new session, or when ctx is done. A rejected login is a
// response. It may be called at any time.
func (m *Manager) CheckResponse(ctx context.Context) error {
	if err := m.FlushDisks(ctx); err != nil {
		return err
	}
	m.Ping(ctx)
	return ctx.Err()
}

// CheckClients is like CheckLogin, but also returns an error if only a superuser, such as ramd's role, could log in. A
// server whose connections are taken by applications does serve them.
func (m *Manager) CheckClients(ctx context.Context) error {
	if err := m.CheckLogin(ctx); err != nil {
		return fmt.Errorf("a login fails: %w", err)
	}
	inst := m.Server.Opened()
	if inst == nil {
		return errors.New("PostgreSQL is no longer observed")
	}
	activity, err := inst.Monitor.Activity(ctx, false)
	if err != nil {
		return err
	}
	own := slices.DeleteFunc(activity.Clients(), func(b pg.Backend) bool { return !b.OfRamd() })
	if len(own) >= activity.ConnectionLimit() {
		return fmt.Errorf("no connection is left for applications, because max_connections is %d, %d are reserved and "+
			"ramd needs the others", activity.MaxConnections, activity.ReservedConnections)
	}
	return nil
}

// loginHistory tracks the logins that a server has rejected in a row. The zero value has none. It is safe for concurrent
// use.
type loginHistory struct {
	mu sync.Mutex // guards the fields below
	// message is the latest permanent error of the postmaster pid; empty if a login has had another result since.
	pid         int
	message     string
	first, last time.Time
}

// record stores the result of a login.
func (h *loginHistory) record(pid int, err error, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.message == "" || h.pid != pid {
		h.first = now
	}
	h.pid = pid
	h.message = session.LoginFault(err)
	h.last = now
}

// report returns state.Report.LoginFailure.
func (h *loginHistory) report(server pg.Server) *state.LoginFailure {
	h.mu.Lock()
	defer h.mu.Unlock()
	failedRepeatedly := h.message != "" && h.last.After(h.first)
	sameServer := server.State == pg.ServerRunning && server.PID == h.pid
	if !failedRepeatedly || !sameServer {
		return nil
	}
	return &state.LoginFailure{Error: h.message, For: h.last.Sub(h.first)}
}
