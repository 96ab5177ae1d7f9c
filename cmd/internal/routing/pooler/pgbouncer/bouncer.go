package pgbouncer

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// bouncer is the PgBouncer child process.
type bouncer struct {
	logs io.Writer // for PgBouncer's own messages
	// started receives a value when PgBouncer has been started. It has a buffer of one.
	started chan struct{}
	// rejections are taken from PgBouncer's log.
	rejections rejections

	mu      sync.Mutex // guards the following fields
	child   *exec.Cmd  // nil while PgBouncer does not run
	problem string     // the latest error that PgBouncer has logged since its start
	// startError is why the latest attempt could not start a process; empty if it could.
	startError string
	// listens is set when PgBouncer has logged that it listens on a TCP port. listenError is its latest failure to
	// listen.
	listens     bool
	listenError string
}

const (
	// A PgBouncer that exits soon after starting is restarted with exponential backoff.
	restartDelay      = 100 * time.Millisecond
	maxRestartDelay   = 5 * time.Second
	backoffResetAfter = 10 * time.Second
)

// run starts PgBouncer and restarts it whenever it exits, until ctx is done. command returns its command line.
//
// The kernel kills PgBouncer when the thread that started it exits, so run stays locked to its thread. An orphaned
// PgBouncer could hold clients forever.
func (b *bouncer) run(ctx context.Context, command func(context.Context) ([]string, error)) {
	runtime.LockOSThread()
	for retry := 0; ctx.Err() == nil; retry++ {
		began := time.Now()
		if err := b.runOnce(ctx, command); err != nil {
			b.mu.Lock()
			b.startError = err.Error()
			b.mu.Unlock()
		}
		if time.Since(began) > backoffResetAfter {
			retry = 0
		}
		clock.Sleep(ctx, backoff.Delay(restartDelay, maxRestartDelay, retry))
	}
}

// runOnce starts PgBouncer and waits for it to exit. It returns an error only if PgBouncer could not be started.
func (b *bouncer) runOnce(ctx context.Context, command func(context.Context) ([]string, error)) error {
	line, err := command(ctx)
	if err != nil {
		return err
	}
	child := exec.Command(line[0], line[1:]...)
	child.Dir = "/"
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	child.Stdout, child.Stderr = b, b
	b.mu.Lock()
	if err := child.Start(); err != nil {
		b.mu.Unlock()
		return err
	}
	b.child = child
	b.problem = ""
	b.startError = ""
	b.listens = false
	b.listenError = ""
	b.mu.Unlock()
	defer context.AfterFunc(ctx, b.kill)()
	select {
	case b.started <- struct{}{}:
	default:
	}
	_ = child.Wait() // ProcessState describes the exit
	b.mu.Lock()
	defer b.mu.Unlock()
	b.child, b.problem = nil, cmp.Or(b.problem, "PgBouncer exited: "+child.ProcessState.String())
	return nil
}

// kill kills PgBouncer, which closes all client connections. The graceful shutdown signals are not used, because their
// meaning varies by version.
func (b *bouncer) kill() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.child != nil {
		_ = b.child.Process.Kill()
	}
}

// restart kills PgBouncer so that run starts it again. Until then it is reported as starting rather than killed.
func (b *bouncer) restart() {
	b.mu.Lock()
	b.problem = state.PoolerStarting
	b.mu.Unlock()
	b.kill()
}

// clearStartError forgets why PgBouncer could not be started.
func (b *bouncer) clearStartError() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.startError = ""
}

// consoleLoginMessage is the message that PgBouncer logs whenever this process uses its console, which is every second.
// It cannot be disabled.
const consoleLoginMessage = "pgbouncer access from unix socket"

// Write receives PgBouncer's log output and records errors. It never fails, because PgBouncer must keep running when
// the log's disk is full.
func (b *bouncer) Write(text []byte) (int, error) {
	for line := range bytes.Lines(text) {
		if bytes.Contains(line, []byte(consoleLoginMessage)) {
			continue
		}
		_, _ = b.logs.Write(line)
		if b.handleLogLine(strings.TrimSpace(string(line))) {
			b.kill()
		}
	}
	return len(text), nil
}

// handleLogLine processes a line of PgBouncer's log. It reports whether PgBouncer has started without its TCP port. In
// that case PgBouncer would continue with only its Unix socket, and would never retry the port.
func (b *bouncer) handleLogLine(line string) (lacksPort bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fields := strings.SplitN(line, " ", 6) // date, time, zone, process ID, level, message
	if len(fields) < 6 {
		return false
	}
	if b.problem == state.PoolerStarting { // the line is from the process that restart has killed
		return false
	}
	level, message := fields[4], fields[5]
	b.rejections.record(message)
	switch {
	case level == "FATAL", level == "ERROR":
		b.problem = message
	case strings.HasPrefix(message, "cannot listen on "):
		b.listenError = message
	case strings.HasPrefix(message, "listening on ") && !strings.HasPrefix(message, "listening on unix:"):
		b.listens = true
	case strings.HasPrefix(message, "process up:") && !b.listens && b.listenError != "":
		b.problem = b.listenError + "; choose another port in the pooler block"
		return true
	}
	return false
}

// state returns the process ID of PgBouncer, which is zero while it does not run, and its latest error.
func (b *bouncer) state() (pid int, problem string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.child != nil {
		pid = b.child.Process.Pid
	}
	return pid, cmp.Or(b.startError, b.problem)
}

func (b *bouncer) running() bool {
	pid, _ := b.state()
	return pid != 0
}

// Version runs a PgBouncer binary with --version. It returns an error if the binary fails or its output is not
// recognized.
func Version(ctx context.Context, program string) (pooling.Version, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return pooling.Version{}, fmt.Errorf("could not run %s: %w", program, err)
	}
	return pooling.ParseVersion(string(out))
}
