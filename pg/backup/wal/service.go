package wal

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// ServiceConfig configures a Service.
type ServiceConfig struct {
	// Socket is the path to listen on, at most 107 bytes long. PostgreSQL's user must have search permission on its
	// directory.
	Socket string
	// User is the system user that PostgreSQL runs as. The zero value is ramd's own user.
	User sysuser.User
	// Push archives a file, as Archiver.PushBatch does.
	Push func(ctx context.Context, file string) error
	// Fetch opens an archived file, as Fetcher.Open does. The service closes the file.
	Fetch  func(ctx context.Context, file string) (*os.File, error)
	Logger zerolog.Logger
}

// Service serves the clients that PostgreSQL starts as archive_command and restore_command.
type Service struct {
	cfg      ServiceConfig
	listener *net.UnixListener
	slots    chan struct{}
}

// maxConnections is the number of clients served concurrently. Further clients wait.
const maxConnections = 32

// Listen creates the socket, accessible to PostgreSQL's user and ramd's own. It replaces a stale socket left by a
// killed ramd. It returns an error if the path is too long or another process is listening on it. Connections are
// queued until Serve is called.
func Listen(cfg ServiceConfig) (*Service, error) {
	if err := checkSocketPath(cfg.Socket); err != nil {
		return nil, err
	}
	listener, err := socket.Listen(cfg.Socket, cfg.User)
	if errors.Is(err, socket.ErrInUse) {
		return nil, fmt.Errorf("listen for PostgreSQL's archiver: another ramd uses the socket %s; "+
			"give each ramd a separate data directory (--data-dir)", cfg.Socket)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for PostgreSQL's archiver: %w", err)
	}
	return &Service{cfg: cfg, listener: listener, slots: make(chan struct{}, maxConnections)}, nil
}

// Serve serves clients until ctx is done. It then removes the socket, waits for all connections to close and returns
// nil.
func (s *Service) Serve(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { s.listener.Close() })
	defer stop()
	var clients sync.WaitGroup
	defer clients.Wait()
	for {
		conn, err := s.listener.AcceptUnix()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			time.Sleep(10 * time.Millisecond) // a temporary error, such as too many open files
			continue
		}
		select {
		case s.slots <- struct{}{}:
		case <-ctx.Done():
			conn.Close()
			continue
		}
		clients.Go(func() {
			defer func() { <-s.slots }()
			defer conn.Close()
			s.serve(ctx, conn)
		})
	}
}

// serve handles the single request on a connection.
func (s *Service) serve(ctx context.Context, conn *net.UnixConn) {
	if err := s.authorize(conn); err != nil {
		s.cfg.Logger.Warn().Err(err).Msg("rejected a connection to the WAL socket")
		_ = send(conn, response{Code: codeRejected, Error: err.Error()})
		return
	}
	lines := bufio.NewReader(io.LimitReader(conn, requestLimit))
	_ = conn.SetReadDeadline(time.Now().Add(requestTimeout))
	line, err := lines.ReadBytes('\n')
	var r request
	decoded := err == nil && strictjson.Decode(line, &r) == nil
	if !decoded || r.V < 1 || r.V > protocolVersion {
		_ = send(conn, response{Code: codeRejected, Error: "invalid request; if a newer version of ramd was " +
			"installed, restart ramd"})
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The client sends nothing more, so Read returns only when it disconnects.
	go func() {
		_, _ = conn.Read(make([]byte, 1))
		cancel()
	}()
	stop := sendKeepalives(conn)
	resp, content := s.handle(ctx, r)
	stop()
	if content != nil {
		defer content.Close()
	}
	if send(conn, resp) == nil && content != nil {
		_ = conn.SetWriteDeadline(time.Now().Add(sendTimeout))
		_, _ = io.Copy(conn, content)
	}
}

// authorize returns an error unless the client runs as root, ramd's own user or PostgreSQL's.
func (s *Service) authorize(conn *net.UnixConn) error {
	peer, err := socket.Peer(conn)
	if err != nil {
		return err
	}
	uid := int(peer.Uid)
	isPostgres := s.cfg.User.Other && uid == int(s.cfg.User.UID)
	if uid != 0 && uid != os.Geteuid() && !isPostgres {
		return fmt.Errorf("user %d may not archive or fetch WAL: only root, ramd's user and PostgreSQL's user may", uid)
	}
	return nil
}

// sendKeepalives sends codeWait periodically until stop is called.
func sendKeepalives(conn net.Conn) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var sender sync.WaitGroup
	sender.Go(func() {
		for clock.Sleep(ctx, keepaliveInterval) {
			if send(conn, response{Code: codeWait}) != nil {
				return
			}
		}
	})
	return func() {
		cancel()
		sender.Wait()
	}
}

func (s *Service) handle(ctx context.Context, r request) (response, *os.File) {
	switch r.Op {
	case opPush:
		return responseFor(s.cfg.Push(ctx, r.File)), nil
	case opFetch:
		return s.fetch(ctx, r.File)
	}
	return response{Code: codeRejected, Error: fmt.Sprintf("unknown request %q; make sure that archive_command and "+
		"restore_command start the same version of ramd", r.Op)}, nil
}

// responseFor returns the final response for the result of a push or fetch.
func responseFor(err error) response {
	switch {
	case err == nil:
		return response{Code: codeOK}
	case errors.Is(err, ErrStopping):
		return response{Code: codeStopping, Error: err.Error()}
	case errors.Is(err, ErrNotFound):
		return response{Code: codeMissing, Error: err.Error()}
	}
	return response{Code: codeFailed, Error: err.Error()}
}

func (s *Service) fetch(ctx context.Context, file string) (response, *os.File) {
	content, err := s.cfg.Fetch(ctx, file)
	if err != nil {
		return responseFor(err), nil
	}
	info, err := content.Stat()
	if err != nil {
		content.Close()
		return responseFor(err), nil
	}
	return response{Code: codeOK, Size: info.Size()}, content
}
