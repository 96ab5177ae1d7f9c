package cli

import (
	"context"
	"io"
	"net"
	"os"
	"os/user"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// System is the commands' interface to the operating system.
type System struct {
	// Args are the command-line arguments, without the program name.
	Args   []string
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	// Environ is the environment as name=value pairs. LookupEnv looks up one variable in it.
	Environ   []string
	LookupEnv func(name string) (string, bool)
	// User identifies the operator in events and revisions.
	User string
	// InteractiveIn is set when Stdin is a terminal, InteractiveOut when Stdout is one.
	InteractiveIn, InteractiveOut bool
	// StateDir is the state directory of the local ramds. If empty, local discovery is disabled.
	StateDir string
	// WorkDir is the absolute path of the working directory. If it is empty, no address is taken from a spec.
	WorkDir string
	// RawInput puts the terminal in raw mode until restore is called: keys, including Ctrl-C, are delivered immediately
	// and are not echoed. It is nil if there is no terminal.
	RawInput func() (restore func(), err error)
	// Size returns the terminal size in characters, or zeros if it is unknown.
	Size func() (width, height int)
	// Zone is the operator's time zone; nil is UTC.
	Zone *time.Location
	// Exec replaces the current process, like execve(2). It returns only on failure.
	Exec func(path string, argv, environ []string) error
	// Dial opens a TCP connection to a PostgreSQL server at host:port. If it is nil, no server is contacted.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// OS returns the System of the current process.
func OS() System {
	in, out := int(os.Stdin.Fd()), int(os.Stdout.Fd())
	stateDir, _ := statedir.Default()
	workDir, _ := os.Getwd()
	return System{
		Args: os.Args[1:], Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Environ: os.Environ(), LookupEnv: os.LookupEnv, User: whoami(),
		InteractiveIn:  term.IsTerminal(in),
		InteractiveOut: term.IsTerminal(out),
		RawInput: func() (func(), error) {
			before, err := term.MakeRaw(in)
			return func() { _ = term.Restore(in, before) }, err
		},
		Size: func() (int, int) {
			width, height, err := term.GetSize(out)
			if err != nil {
				return 0, 0
			}
			return width, height
		},
		Zone: time.Local, StateDir: stateDir, WorkDir: workDir,
		Exec: syscall.Exec, Dial: transport.DialPostgres,
	}
}

// whoami returns user@host, prefixed with the invoking user under sudo.
func whoami() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if before := os.Getenv("SUDO_USER"); before != "" && before != name {
		name = before + " as " + name
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}

// Env returns the value of an environment variable, or "" if it is not set.
func (s System) Env(name string) string {
	if value, found := s.LookupEnv(name); found {
		return value
	}
	return ""
}

// colors reports whether output may use color.
func (s System) colors() bool {
	return s.InteractiveOut && s.Env("NO_COLOR") == "" && s.Env("TERM") != "dumb"
}
