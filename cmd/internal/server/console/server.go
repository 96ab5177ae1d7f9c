// Package console implements PostgreSQL's simple query protocol, so that psql can query ramd with commands such as
// SHOW NODES, as in PgBouncer's admin console. The functions of the pgraft extension also use the console.
//
// The console listens on a Unix socket and identifies clients by their peer credentials. Only root, ramd's user and
// PostgreSQL's user may connect. Every SQL superuser can act as PostgreSQL's user, which therefore must not gain admin
// rights over the cluster.
//
// See https://www.postgresql.org/docs/current/protocol.html.
package console

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// Cluster is the API that the console uses. *api.Client implements all methods except Metrics.
type Cluster interface {
	Status(ctx context.Context) (status.Status, error)
	Spec(ctx context.Context) (api.SpecResponse, error)
	Nodes(ctx context.Context) ([]api.NodeInfo, error)
	LatestEvents(ctx context.Context, limit int) (api.EventsResponse, error)
	Backups(ctx context.Context, repository string) ([]api.BackupInfo, error)
	Info(ctx context.Context) (api.Info, error)
	Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error)
	Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error)
	// Metrics returns this node's metrics, in the text format of Prometheus.
	Metrics(ctx context.Context) (string, error)
}

// Server is the console of one ramd.
type Server struct {
	Cluster Cluster
	// Admins are the system users that can already read the admin token, and Postgres is the user that PostgreSQL runs
	// as. No other user may connect.
	Admins   []uint32
	Postgres uint32
	// Version is the version of ramd.
	Version string
	Logger  zerolog.Logger
}

const (
	// Dir is the socket's directory within ramd's state directory. The name is short so that the socket's path is no
	// longer than the path of PostgreSQL's socket.
	Dir = "sql"
	// Port is the port number in the socket's name, which is the clients' default.
	Port = "5432"

	// maxSessions limits the concurrent sessions on the socket.
	maxSessions = 64
	// maxRejections limits the rejected clients that are concurrently sent an error. Others are just disconnected.
	maxRejections    = 16
	rejectionTimeout = time.Second
	// startupTimeout bounds the startup phase. idleTimeout bounds the wait for the next message. writeTimeout bounds
	// the sending of a response.
	startupTimeout = 5 * time.Second
	idleTimeout    = time.Hour
	writeTimeout   = 10 * time.Second
	// statementTimeout bounds a request to the cluster. In older PostgreSQL versions, a session cannot be canceled
	// while one of the extension's functions waits.
	statementTimeout = 10 * time.Second
	// changeTimeout bounds a change, which is first checked on the hosts.
	changeTimeout = 30 * time.Second
)

// Listen creates the socket below stateDir. It is owned by PostgreSQL's system user, and only that user and root can
// open it. The caller closes the listener, which removes the socket. Listen returns an error if the socket cannot be
// created or its permissions cannot be set.
func Listen(stateDir string, user sysuser.User) (*net.UnixListener, error) {
	dir := filepath.Join(stateDir, Dir)
	if err := os.Mkdir(dir, 0o711); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	path := filepath.Join(dir, ".s.PGSQL."+Port)
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) { // a killed ramd does not remove it
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if user.Other {
		if err := os.Chown(path, int(user.UID), int(user.GID)); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// Serve serves clients until ctx is done, closes the listener, and returns nil. Accept errors are logged and retried.
func (s *Server) Serve(ctx context.Context, l *net.UnixListener) error {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	defer l.Close()
	admitted, rejected := make(chan struct{}, maxSessions), make(chan struct{}, maxRejections)
	for {
		conn, err := l.AcceptUnix()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			s.Logger.Warn().Err(err).Msg("could not accept a SQL console connection; retrying")
			clock.Sleep(ctx, time.Second)
			continue
		}
		// The channels are semaphores. A client that gets no slot in its channel is disconnected without a message.
		slots, handle := admitted, func(ctx context.Context, conn net.Conn) { s.serve(ctx, conn, s.Cluster) }
		user, err := userOf(conn)
		switch {
		case err != nil || !slices.Contains(s.Admins, user) && user != s.Postgres:
			slots, handle = rejected, rejectWith("28000", "this system user may not use ramd's console",
				"Use root, ramd's own user or that of PostgreSQL.")
		case len(admitted) == maxSessions:
			slots, handle = rejected, rejectWith("53300", "ramd's console has too many sessions", "Close some, or try again later.")
		case !slices.Contains(s.Admins, user):
			// This is PostgreSQL's user, whose right to add nodes is restricted.
			handle = func(ctx context.Context, conn net.Conn) { s.serve(ctx, conn, forPostgres{s.Cluster}) }
		}
		select {
		case slots <- struct{}{}:
		default:
			conn.Close()
			continue
		}
		sessions.Go(func() {
			defer func() { <-slots }()
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			handle(ctx, conn)
		})
	}
}

// userOf returns the system user at the other end of a connection.
func userOf(conn *net.UnixConn) (uid uint32, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var peer *unix.Ucred
	var credErr error
	err = raw.Control(func(fd uintptr) {
		peer, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(err, credErr); err != nil {
		return 0, err
	}
	return peer.Uid, nil
}

// rejectWith returns a handler that rejects a client. The handler reads the startup message first, because clients send
// that message before they read anything.
func rejectWith(code, message, hint string) func(context.Context, net.Conn) {
	return func(_ context.Context, conn net.Conn) {
		_ = conn.SetDeadline(time.Now().Add(rejectionTimeout))
		if _, err := readStartup(conn); !errors.Is(err, errNoSession) {
			sendFatal(conn, code, message, hint)
		}
	}
}

// sendFatal sends a FATAL error.
func sendFatal(conn net.Conn, code, message, hint string) {
	_ = conn.SetDeadline(time.Now().Add(rejectionTimeout))
	client := pgproto3.NewBackend(conn, conn)
	client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: code, Message: message, Hint: hint})
	_ = client.Flush()
}
