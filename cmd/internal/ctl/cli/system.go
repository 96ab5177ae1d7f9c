package cli

import (
	"io"
	"os"
	"os/user"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
)

// System is what the commands use of the machine on which they run.
type System struct {
	// Args are the arguments without the program's name.
	Args   []string
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	// Environ is the environment as name=value; LookupEnv reads it.
	Environ   []string
	LookupEnv func(name string) (string, bool)
	// User is the operator, as events and revisions name them.
	User string
	// InteractiveIn is set when Stdin is a terminal, InteractiveOut when Stdout is one.
	InteractiveIn, InteractiveOut bool
	// StateDir is where the ramds of this machine keep their state; empty if ramctrl does not look for them.
	StateDir string
	// RawInput has the terminal pass on each key at once, Ctrl-C too, and show none of them, until restore is called; nil if there
	// is no terminal.
	RawInput func() (restore func(), err error)
	// Size is that of the terminal, in characters; zero when unknown.
	Size func() (width, height int)
	// Zone is the operator's time zone; nil is UTC.
	Zone *time.Location
	// Exec replaces the process by a program. It returns only on failure.
	Exec func(path string, argv, environ []string) error
}

// OS is the real system.
func OS() System {
	in, out := int(os.Stdin.Fd()), int(os.Stdout.Fd())
	stateDir, _ := statedir.Default()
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
		Zone: time.Local, StateDir: stateDir,
		Exec: syscall.Exec,
	}
}

// whoami names the user and the host, and the user before sudo.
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

// Env returns a variable of the environment; empty when it is not set.
func (s System) Env(name string) string {
	if value, found := s.LookupEnv(name); found {
		return value
	}
	return ""
}

// colors reports whether text for people may have colour.
func (s System) colors() bool {
	return s.InteractiveOut && s.Env("NO_COLOR") == "" && s.Env("TERM") != "dumb"
}
