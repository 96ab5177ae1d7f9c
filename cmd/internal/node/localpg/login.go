package localpg

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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
	if errors.As(err, new(*pgconn.PgError)) && permanentLoginError(err) == "" {
		return nil
	}
	return err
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

// passingClasses are the classes of SQLSTATEs that do not show a broken server: protocol errors, credentials, a missing
// or closed database, conflicts and locks, exhausted resources such as connections, and a startup or shutdown.
//
// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
var passingClasses = []string{"08", "28", "3D", "40", "53", "55", "57"}

// permanentLoginError returns PostgreSQL's message if it has rejected a login for a reason that applies to every client
// and does not pass, such as a missing file or shared memory segment. Otherwise it returns an empty string.
func permanentLoginError(err error) string {
	const insufficientPrivilege = "42501" // of the role, or of the server for one of its files
	rejected, fromServer := errors.AsType[*pgconn.PgError](err)
	switch {
	case !fromServer, !errors.As(err, new(*pgconn.ConnectError)), len(rejected.Code) < 2:
	case slices.Contains(passingClasses, rejected.Code[:2]):
	case rejected.Code == insufficientPrivilege && !strings.HasPrefix(rejected.Message, "could not "):
		// Only a message that begins with "could not" is about a file. Any other concerns one role.
	default:
		return rejected.Message
	}
	return ""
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

// record stores the result of a login, and reports whether that is a permanent error.
func (h *loginHistory) record(pid int, err error, now time.Time) (rejected bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.message == "" || h.pid != pid {
		h.first = now
	}
	h.pid = pid
	h.message = permanentLoginError(err)
	h.last = now
	return h.message != ""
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
