package ramd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/node/opening"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/instance/program"
	pgrecovery "github.com/ramhq/ram/pg/instance/recovery"
)

// exitStatus is an error for which Main prints nothing, and returns that exit code.
type exitStatus int

func (s exitStatus) Error() string { return "exit status " + strconv.Itoa(int(s)) }

// signalStatus returns the exit code that a shell reports for a process that a signal has ended.
func signalStatus(s syscall.Signal) exitStatus { return exitStatus(128 + s) }

// foreground runs the operator's program on an opened backup.
type foreground struct {
	args, env []string
	database  string
	display   *openDisplay

	mu      sync.Mutex      // protects process
	process *os.Process     // nil unless the program is running
	server  *opening.Server // set before process
	status  exitStatus      // of the program
	// interrupted is set once the program has received Ctrl-C.
	interrupted atomic.Bool
}

// run opens the backup, and returns the result of the program as an exitStatus.
func (f *foreground) run(ctx context.Context, r opening.Request) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) { // by nohup
		signal.Notify(signals, syscall.SIGHUP)
	}
	defer signal.Stop(signals)
	go func() { cancel(f.awaitTermination(ctx, signals)) }()

	observer := opening.Observer{Chosen: f.prepare, Progress: f.display.progress, Warn: f.display.warn}
	err := opening.Run(ctx, r, observer, f.execute)
	f.display.clear()
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if r.Keep != "" {
		f.display.print("Kept the data directory %s. Review its configuration, and start it as its owner with pg_ctl. "+
			"Its superuser is %s.", r.Keep, f.server.Ready.User)
	}
	return f.status
}

// awaitTermination returns the exitStatus for the first signal that ends the command, or nil when ctx is done.
func (f *foreground) awaitTermination(ctx context.Context, signals <-chan os.Signal) error {
	for {
		var received os.Signal
		select {
		case received = <-signals:
		case <-ctx.Done():
			return nil
		}
		switch process := f.running(); {
		case received == syscall.SIGPIPE:
			// A closed pipe or connection must not prevent the cleanup.
		case received != syscall.SIGINT || process == nil:
			return signalStatus(received.(syscall.Signal))
		default:
			f.interrupted.Store(true)
			f.server.Interrupt()
			// The program decides what Ctrl-C means: psql only cancels its query.
			if !ownsTerminal() {
				_ = process.Signal(received)
			}
		}
	}
}

// ownsTerminal reports whether this process is in the foreground of a terminal, which sends Ctrl-C to the program too.
func ownsTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer terminal.Close()
	group, err := unix.IoctlGetUint32(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && int(group) == unix.Getpgrp()
}

// prepare finds the program before a long recovery begins. The programs of the backup's version take precedence.
func (f *foreground) prepare(e backup.Entry, binaries program.Binaries) error {
	if len(f.args) == 0 {
		f.args = []string{"psql"}
	}
	path := binaries.Dir + ":" + cmp.Or(os.Getenv("PATH"), "/usr/bin:/bin")
	f.env = append(f.env, "PATH="+path)
	if err := os.Setenv("PATH", path); err != nil {
		return err
	}
	if _, err := exec.LookPath(f.args[0]); err != nil {
		return err
	}
	f.display.print("Opening backup %s of cluster %s (PostgreSQL %d, %s).", e.ID, e.Cluster, e.Version,
		pg.Bytes(e.Size).Human())
	return nil
}

// ofOtherServer matches the variables of libpq that would lead to another server despite PGHOST, or reject this one.
var ofOtherServer = regexp.MustCompile(
	`^PG(HOSTADDR|SERVICE|CLUSTER|TARGETSESSIONATTRS|REQUIREAUTH|REQUIREPEER|CHANNELBINDING|GSSENCMODE|SSL\w+)=`)

// terminationTimeout is the time in which the program must exit after SIGTERM.
const terminationTimeout = 5 * time.Second

// execute runs the program, and saves its exit code. It returns an error if the program could not run to its end.
func (f *foreground) execute(ctx context.Context, s *opening.Server) error {
	ready := s.Ready
	commit := "no commit follows the start of the backup"
	if at := ready.Recovered.Time; !at.IsZero() {
		commit = "the last commit was at " + at.Format(pgrecovery.TimeLayout)
	}
	f.display.print("Recovered to LSN %s; %s.", ready.Recovered.LSN, commit)
	warnings, err := s.DetachSubscriptions(ctx)
	if err != nil {
		return err
	}
	for _, warning := range warnings {
		f.display.warn(warning)
	}

	cmd := exec.CommandContext(ctx, f.args[0], f.args[1:]...)
	cmd.Env = append(slices.DeleteFunc(f.env, ofOtherServer.MatchString), "PGHOST="+ready.Host,
		fmt.Sprint("PGPORT=", ready.Port), "PGUSER="+ready.User, "PGDATABASE="+cmp.Or(f.database, ready.Database))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = terminationTimeout
	// The kernel sends the parent-death signal when the forking thread exits.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	f.server = s
	err = f.runProgram(cmd)
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	if ctx.Err() != nil || !hasExited {
		return err
	}
	if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
		return signalStatus(status.Signal())
	}
	f.status = exitStatus(exit.ExitCode())
	if f.interrupted.Load() {
		return f.status // a copy that the program has changed only partly must not be kept
	}
	return nil
}

// runProgram is like cmd.Run, and publishes the process meanwhile.
func (f *foreground) runProgram(cmd *exec.Cmd) error {
	// The program may print its prompt before Start returns, and Ctrl-C belongs to it from then on.
	f.mu.Lock()
	err := cmd.Start()
	f.process = cmd.Process
	f.mu.Unlock()
	if err != nil {
		return err
	}
	err = cmd.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.process = nil
	return err
}

// running returns the process of the program, or nil if it is not running. It waits for a start that has begun.
func (f *foreground) running() *os.Process {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.process
}
