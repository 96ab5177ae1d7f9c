package program

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// Command is one run of one of PostgreSQL's programs, with a clean environment. The program is
// killed when ramd dies, when the context ends, and when it stalls (Runner.StallTimeout).
type Command struct {
	Program string
	Args    []string
	// Env is added to the clean environment.
	Env []string
	// Stdin is what the program reads; nil for nothing.
	Stdin  io.Reader
	Stdout io.Writer
	// Line is called with each line of the standard error stream. It returns false
	// for a line that an error message does not need. It may be nil.
	Line func(text string) bool
	// DeathSignal is what the program gets when ramd dies; zero is SIGKILL.
	DeathSignal syscall.Signal
	// LeavesProcesses is set if processes that the program has started may go on when it has ended. Otherwise they are
	// killed, as they are in any case if the context ends first.
	LeavesProcesses bool
	// MinStallTimeout raises Runner.StallTimeout for a program that legitimately waits for a long time.
	MinStallTimeout time.Duration
}

// Runner runs the programs of one installation as one system user.
type Runner struct {
	Binaries Binaries
	User     User
	// Env are further variables, of the form name=value, for all programs.
	Env []string
	// StallTimeout is how long a program may be inactive before it is killed; zero is DefaultStallTimeout. It applies
	// unless the context of Run has a deadline.
	StallTimeout time.Duration
}

const (
	// keptLines is how many of the last lines of a failed program an error contains.
	keptLines = 6
	// outputDelay is how long after the end of a program its output is read, if a process that it has left behind in
	// another session may still write to it.
	outputDelay = 5 * time.Second
)

// Environment returns the environment of a program: a fixed PATH and locale, Env, and more (of
// the form name=value).
func (r Runner) Environment(more ...string) []string {
	env := []string{"PATH=" + r.Binaries.Dir + ":/usr/local/bin:/usr/bin:/bin", "LC_ALL=C"}
	return slices.Concat(env, r.Env, more)
}

// Run runs a program and waits until it has ended, and for outputDelay at most until all of its output is read.
func (r Runner) Run(ctx context.Context, c Command) error {
	complaints, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	defer complaints.Close()
	running, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	cmd := exec.CommandContext(running, r.Binaries.Path(c.Program), c.Args...)
	cmd.Dir = "/"
	cmd.Env = append(r.Environment("PGAPPNAME=ramd"), c.Env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Stdin, c.Stdout, writer
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setpgid: true, Pdeathsig: cmp.Or(c.DeathSignal, syscall.SIGKILL), Credential: r.User.Credential(),
	}
	// pg_basebackup has a child process, so the whole process group is killed.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = outputDelay
	ended := make(chan error, 1)
	go func() {
		// The kernel sends the parent-death signal when the thread that forked ends. So this
		// thread is kept until the program has ended.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		writer.Close()
		if err == nil {
			go r.watchProgress(running, c, cmd.Process.Pid, kill)
			awaitEnd(cmd.Process.Pid)
			_ = complaints.SetReadDeadline(time.Now().Add(outputDelay))
			if !c.LeavesProcesses {
				killGroup(cmd.Process.Pid)
			}
			err = cmd.Wait()
		}
		if c.LeavesProcesses && errors.Is(err, exec.ErrWaitDelay) {
			err = nil // the program itself has succeeded
		}
		ended <- err
	}()
	last := collect(complaints, c.Line)
	if err := <-ended; err != nil {
		return fmt.Errorf("%s: %w%s", c.Program, cmp.Or(ctx.Err(), context.Cause(running), err), last)
	}
	return nil
}

// KnowsRequireAuth reports whether the libpq of the installation knows pg.RequireAuth. Its version is not that of the
// server: distributions ship the newest libpq for all. So a program is asked to connect to where nothing can be.
func (r Runner) KnowsRequireAuth() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	nowhere := pg.Conninfo{"host": "/nonexistent", pg.RequireAuth: pg.SCRAM}
	err := r.Run(ctx, Command{Program: "pg_basebackup", Args: []string{"-D", "-", "-F", "tar", "-X", "none", "-d", nowhere.String()}})
	return err != nil && strings.Contains(err.Error(), "/nonexistent/") && !strings.Contains(err.Error(), pg.RequireAuth)
}

// SupportsTLS reports whether the server is built with OpenSSL. Without it, it refuses to start with ssl = on.
func (r Runner) SupportsTLS() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	// With -C the server prints a setting and ends, before it looks at its data directory.
	err := r.Run(ctx, Command{Program: "postgres", Args: []string{"-C", "ssl", "-c", "ssl=on", "-c", "config_file=/dev/null", "-D", "/"}})
	return err == nil || !strings.Contains(err.Error(), "SSL is not supported")
}

// awaitEnd waits until a program has ended. It does not reap it.
func awaitEnd(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// killGroup kills what is left of the process group of a program that has ended: the child of
// pg_basebackup, which receives the WAL, does not notice that its parent was killed. The program
// must not have been reaped yet, so that no other group can have its number.
func killGroup(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL) // usually the group is empty
}

// collect reads lines until the last writer has closed the pipe, or its deadline has passed. It
// returns the last of them as the end of an error message.
func collect(r io.Reader, keep func(string) bool) string {
	var last []string
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		text := strings.TrimSpace(lines.Text())
		if text == "" || (keep != nil && !keep(text)) {
			continue
		}
		last = append(last, text)
		last = last[max(0, len(last)-keptLines):]
	}
	_, _ = io.Copy(io.Discard, r) // the scanner stops at a very long line, and the program must not block
	if len(last) == 0 {
		return ""
	}
	return ": " + strings.Join(last, "; ")
}
