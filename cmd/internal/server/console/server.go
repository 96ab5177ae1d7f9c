// Package console answers PostgreSQL's wire protocol, so that psql and every driver can ask ramd about the cluster: SHOW
// NODES instead of tables, as in PgBouncer's console. The functions of the extension pgraft use it too.
//
// It listens on a Unix socket. The kernel says which system user has connected, and only root, ramd's own user and that of
// PostgreSQL may. The last one is who every superuser in SQL is, and must not become an administrator of the cluster.
//
// If the spec names a port, it listens there too. Clients of that port log in with a token, and may do what its role allows.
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
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/status"
)

// Cluster is what the console asks, and changes. All methods but Metrics are those of *api.Client.
type Cluster interface {
	Status(ctx context.Context) (status.Status, error)
	Spec(ctx context.Context) (api.SpecAnswer, error)
	Nodes(ctx context.Context) ([]api.NodeInfo, error)
	LatestEvents(ctx context.Context, limit int) (api.EventsAnswer, error)
	Backups(ctx context.Context, repository string) ([]api.BackupInfo, error)
	Info(ctx context.Context) (api.Info, error)
	Plan(ctx context.Context, r api.PlanRequest) (api.PlanAnswer, error)
	Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyAnswer, error)
	// Metrics returns this node's metrics, in the text format of Prometheus.
	Metrics(ctx context.Context) (string, error)
}

// Server is the console of one ramd.
type Server struct {
	Cluster Cluster
	// Admins are the system users that may read the admin token anyway, and Postgres is the one that PostgreSQL runs as. Nobody
	// else may connect.
	Admins   []uint32
	Postgres uint32
	// Version is that of ramd.
	Version string
	Logger  zerolog.Logger
}

const (
	// Dir is the directory of the socket in ramd's own directory. Its path is no longer than that of PostgreSQL's socket.
	Dir = "sql"
	// Port is the port in the name of the socket: the one that clients expect.
	Port = "5432"

	// maxSessions limits the sessions, also of those who may connect.
	maxSessions = 64
	// maxRefusals limits the clients that are told why they get none. The others are only disconnected.
	maxRefusals    = 16
	refusalTimeout = time.Second
	// startupTimeout is how long a client may take to begin, idleTimeout how long it may say nothing afterwards, and
	// writeTimeout how long it may take to read an answer.
	startupTimeout = 5 * time.Second
	idleTimeout    = time.Hour
	writeTimeout   = 10 * time.Second
	// statementTimeout is how long the cluster may take to answer. A session of an older PostgreSQL cannot be cancelled while
	// one of the extension's functions waits.
	statementTimeout = 10 * time.Second
	// changeTimeout is the same for a change, which the hosts try first.
	changeTimeout = 30 * time.Second
)

// Listen makes the socket in ramd's own directory. It belongs to PostgreSQL's system user, and nobody else but root can open
// it. The caller closes the listener, which removes the socket.
func Listen(stateDir string, user sysuser.User) (*net.UnixListener, error) {
	dir := filepath.Join(stateDir, Dir)
	if err := os.Mkdir(dir, 0o711); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	path := filepath.Join(dir, ".s.PGSQL."+Port)
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) { // a ramd that was killed has left it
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

// Serve answers clients until ctx ends. It closes the listener.
func (s *Server) Serve(ctx context.Context, l *net.UnixListener) error {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	defer l.Close()
	admitted, refused := make(chan struct{}, maxSessions), make(chan struct{}, maxRefusals)
	for {
		conn, err := l.AcceptUnix()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			s.Logger.Warn().Err(err).Msg("could not accept a SQL console connection; retrying")
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Second):
				continue
			}
		}
		places, answer := admitted, func(ctx context.Context, conn net.Conn) { s.serve(ctx, conn, s.Cluster) }
		user, err := userOf(conn)
		switch {
		case err != nil || !slices.Contains(s.Admins, user) && user != s.Postgres:
			places, answer = refused, refusal("28000", "this system user may not use ramd's console", "Use root, ramd's own user or that of PostgreSQL.")
		case len(admitted) == maxSessions:
			places, answer = refused, refusal("53300", "ramd's console has too many sessions", "Close some, or try again later.")
		case !slices.Contains(s.Admins, user):
			answer = func(ctx context.Context, conn net.Conn) { s.serve(ctx, conn, forPostgres{s.Cluster}) }
		}
		select {
		case places <- struct{}{}:
		default:
			conn.Close()
			continue
		}
		sessions.Go(func() {
			defer func() { <-places }()
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			answer(ctx, conn)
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

// refusal returns what tells a client that it gets no session. Clients begin before they read the answer.
func refusal(code, message, hint string) func(context.Context, net.Conn) {
	return func(_ context.Context, conn net.Conn) {
		_ = conn.SetDeadline(time.Now().Add(refusalTimeout))
		if _, _, err := readStartup(conn, nil); !errors.Is(err, errNoSession) {
			end(conn, code, message, hint)
		}
	}
}

// end tells a client why its connection ends.
func end(conn net.Conn, code, message, hint string) {
	_ = conn.SetDeadline(time.Now().Add(refusalTimeout))
	client := pgproto3.NewBackend(conn, conn)
	client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: code, Message: message, Hint: hint})
	_ = client.Flush()
}
