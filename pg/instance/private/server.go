package private

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// Options describe a private server.
type Options struct {
	Programs program.Runner
	DataDir  string
	// SocketDir and Port name the server's Unix socket. The server does not listen on TCP.
	SocketDir string
	Port      int
	// Overrides are the settings for the command line. They must include the result of WriteConfig.
	Overrides map[string]string
	// Command controls the postmaster's process. Start sets Program, and appends to Args.
	Command program.Command
	// OnExit, if not nil, is called when the postmaster has exited and all its output has been read.
	OnExit func()
	Logger zerolog.Logger
}

// command returns the complete command of the postmaster.
func (o Options) command() program.Command {
	settings := map[string]string{
		"listen_addresses": "", "port": strconv.Itoa(o.Port),
		"unix_socket_directories": pg.QuoteListItem(o.SocketDir), "unix_socket_permissions": "0700",
	}
	maps.Copy(settings, o.Overrides)
	c := o.Command
	c.Program, c.Args = "postgres", append(slices.Clone(c.Args), "-D", o.DataDir)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		c.Args = append(c.Args, "-c", name+"="+settings[name])
	}
	return c
}

// Server is one run of a private server. Its methods are safe for concurrent use.
type Server struct {
	options Options
	exited  chan struct{} // closed when the postmaster has exited
	err     error         // the exit error; valid once exited is closed
}

// ErrExited is returned by AwaitReady if the server has exited. Wait returns the cause.
var ErrExited = errors.New("the server exited before it accepted connections")

const (
	// pollInterval is the interval at which the status of a starting server is read.
	pollInterval = 5 * time.Millisecond
	// signalInterval is the interval at which Stop and Kill repeat their signals. The server's processes are identified
	// by their working directory, which a new postmaster takes a moment to enter.
	signalInterval = 50 * time.Millisecond
	// killTimeout limits one attempt to kill the server's processes.
	killTimeout = 10 * time.Second
)

// Start starts a server in the background; AwaitReady reports a failure. Unless the server has exited, the caller must
// call Stop or Kill.
func Start(o Options) *Server {
	s := &Server{options: o, exited: make(chan struct{})}
	command := o.command()
	go func() {
		defer close(s.exited)
		s.err = o.Programs.Run(context.Background(), command)
		if o.OnExit != nil {
			o.OnExit()
		}
	}()
	return s
}

// AwaitReady waits until the server accepts connections, which may take hours in a recovery. It returns ErrExited if
// the server exits first. If ctx is done first, it returns ctx.Err() and leaves the server running.
func (s *Server) AwaitReady(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !s.isReady() {
		select {
		case <-tick.C:
		case <-s.exited:
			return ErrExited
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (s *Server) isReady() bool {
	file := datadir.ReadPostmasterPID(s.options.Programs.User, s.options.DataDir)
	return file.Port == s.options.Port && file.Status == "ready"
}

// Wait waits until the postmaster has exited. It returns nil after a clean shutdown, and otherwise the error of
// program.Runner.Run.
func (s *Server) Wait() error {
	<-s.exited
	return s.err
}

// Stop requests a fast shutdown, and returns the result of Wait. If ctx is done first, it kills the server and returns
// ctx.Err().
func (s *Server) Stop(ctx context.Context) error {
	dir := s.options.DataDir
	for {
		guard.Signal(dir, guard.Postmaster(dir), syscall.SIGINT)
		select {
		case <-s.exited:
			return s.err
		case <-ctx.Done():
			s.Kill()
			return ctx.Err()
		case <-time.After(signalInterval):
		}
	}
}

// Kill kills all processes of the server, waits until the postmaster has exited, and removes its socket.
func (s *Server) Kill() {
	o := s.options
	for {
		s.killGroups()
		ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
		err := guard.KillLeftovers(ctx, o.DataDir)
		cancel()
		if err != nil {
			o.Logger.Error().Err(err).Str("directory", o.DataDir).Msg("could not kill a temporary server")
		}
		select {
		case <-s.exited:
			socket := filepath.Join(o.SocketDir, ".s.PGSQL."+strconv.Itoa(o.Port))
			_ = o.Programs.User.Remove(socket)
			_ = o.Programs.User.Remove(socket + ".lock")
			return
		case <-time.After(signalInterval):
		}
	}
}

// killGroups kills the process group of each server process. This includes a running restore_command, because each
// PostgreSQL process leads its own group.
func (s *Server) killGroups() {
	found, _ := guard.Processes(s.options.DataDir)
	for _, p := range found {
		if group, err := syscall.Getpgid(p.PID); err == nil && group == p.PID {
			_ = syscall.Kill(-p.PID, syscall.SIGKILL)
		}
	}
}
