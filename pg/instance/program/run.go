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
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Command is one invocation of a PostgreSQL program, with a clean environment. The process is killed when ramd dies,
// when the context is done, and when it stalls (see Runner.StallTimeout).
type Command struct {
	Program string
	Args    []string
	// Env is added to the clean environment.
	Env []string
	// Dir is the working directory. The default is the root directory.
	Dir string
	// Inherit, if not nil, is a file that stays open in the program and in all its descendants.
	Inherit *os.File
	// Stdin is the standard input. Nil means no input.
	Stdin  io.Reader
	Stdout io.Writer
	// Line, if not nil, is called with each line of the standard error stream. If it returns false, the line is omitted
	// from the error that Run returns.
	Line func(text string) bool
	// DeathSignal is the signal that the process receives when ramd dies. Zero means SIGKILL.
	DeathSignal syscall.Signal
	// LeavesProcesses allows processes started by the program to outlive it. Otherwise they are killed when it exits.
	// They are always killed if the context is done first.
	LeavesProcesses bool
	// MinStallTimeout raises Runner.StallTimeout for a program that legitimately waits for a long time.
	MinStallTimeout time.Duration
	// LowPriority makes the program and its children yield the processors and the disks to other processes.
	LowPriority bool
}

// Runner runs the programs of one installation as one system user.
type Runner struct {
	Binaries Binaries
	User     sysuser.User
	// Env lists additional environment variables (name=value) for all programs.
	Env []string
	// StallTimeout is how long a program may be inactive before it is killed; zero is DefaultStallTimeout. It applies
	// unless the context of Run has a deadline.
	StallTimeout time.Duration
}

const (
	// keptLines is the number of trailing lines of a failed program's output that are included in the error.
	keptLines = 6
	// outputDelay bounds the wait for output after a program has exited, in case a background process in another
	// session keeps the pipe open.
	outputDelay = 5 * time.Second
)

// Environment returns the environment of a program: a fixed PATH and locale, r.Env, and the variables in more, which
// have the form name=value.
func (r Runner) Environment(more ...string) []string {
	env := []string{"PATH=" + r.Binaries.Dir + ":/usr/local/bin:/usr/bin:/bin", "LC_ALL=C"}
	return slices.Concat(env, r.Env, more)
}

// Run runs a program and waits for it to exit, and then at most outputDelay for its remaining output. If the program
// fails, the error includes the last lines of its standard error. The error wraps ErrStalled if the program was killed
// for inactivity, and ctx.Err() if ctx is done.
func (r Runner) Run(ctx context.Context, c Command) error {
	stderrPipe, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stderrPipe.Close()
	running, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	cmd := exec.CommandContext(running, r.Binaries.Path(c.Program), c.Args...)
	cmd.Dir = cmp.Or(c.Dir, "/")
	if c.Inherit != nil {
		cmd.ExtraFiles = []*os.File{c.Inherit}
	}
	cmd.Env = append(r.Environment("PGAPPNAME=ramd"), c.Env...)
	cmd.Stdin = c.Stdin
	cmd.Stdout = c.Stdout
	cmd.Stderr = writer
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setpgid: true, Pdeathsig: cmp.Or(c.DeathSignal, syscall.SIGKILL), Credential: r.User.Credential(),
	}
	// A program may have child processes, so the whole process group is killed.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = outputDelay
	ended := make(chan error, 1)
	go func() {
		// The kernel sends the parent-death signal when the forking thread exits, so keep this thread until the program
		// has exited.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		writer.Close()
		if err != nil {
			ended <- err
			return
		}
		go r.watchProgress(running, c, cmd.Process.Pid, kill)
		if c.LowPriority {
			go keepPriorityLow(running, cmd.Process.Pid)
		}
		// The process is reaped only after killGroup, which needs its ID to stay reserved.
		awaitExit(cmd.Process.Pid)
		_ = stderrPipe.SetReadDeadline(time.Now().Add(outputDelay))
		if !c.LeavesProcesses {
			killGroup(cmd.Process.Pid)
		}
		err = cmd.Wait()
		if c.LeavesProcesses && errors.Is(err, exec.ErrWaitDelay) {
			err = nil // the program itself has succeeded
		}
		ended <- err
	}()
	last := collect(stderrPipe, c.Line)
	if err := <-ended; err != nil {
		return fmt.Errorf("%s: %w%s", c.Program, cmp.Or(ctx.Err(), context.Cause(running), err), last)
	}
	return nil
}

// SupportsRequireAuth reports whether the installation's libpq supports pg.RequireAuth. The server version does not
// determine that, because distributions ship the newest libpq for all servers. SupportsRequireAuth therefore runs
// pg_basebackup against a nonexistent socket and examines the error. Only a libpq that accepts the parameter gets as
// far as the socket.
func (r Runner) SupportsRequireAuth() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	nowhere := pg.Conninfo{"host": "/nonexistent", pg.RequireAuth: pg.SCRAM}
	err := r.Run(ctx, Command{Program: "pg_basebackup", Args: []string{"-D", "-", "-F", "tar", "-X", "none", "-d", nowhere.String()}})
	return err != nil && strings.Contains(err.Error(), "/nonexistent/") && !strings.Contains(err.Error(), pg.RequireAuth)
}

// SupportsTLS reports whether the server is built with OpenSSL. Without it, the server fails to start with ssl = on.
func (r Runner) SupportsTLS() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	// With -C, the server prints a setting and exits before it checks its data directory.
	err := r.Run(ctx, Command{Program: "postgres", Args: []string{"-C", "ssl", "-c", "ssl=on", "-c", "config_file=/dev/null", "-D", "/"}})
	return err == nil || !strings.Contains(err.Error(), "SSL is not supported")
}

// HasSetting reports whether the installed server has a configuration parameter. It runs postgres, and returns false if
// that fails.
func (r Runner) HasSetting(name string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return r.Run(ctx, Command{Program: "postgres", Args: []string{"-C", name, "-c", "config_file=/dev/null", "-D", "/"}}) == nil
}

// awaitExit waits for a process to exit, without reaping it.
func awaitExit(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// killGroup kills the remaining members of the process group of a program that has exited. Child processes may not
// detect that their parent was killed; the WAL-receiving child of pg_basebackup, for example, does not. The program
// must not have been reaped yet, so that its group ID cannot have been reused.
func killGroup(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL) // usually the group is empty
}

// collect reads lines until the last writer closes the pipe or its deadline expires. It returns the last lines,
// formatted as the suffix of an error message.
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
