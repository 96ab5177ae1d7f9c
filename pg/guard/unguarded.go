package guard

import (
	"context"
	"errors"
	"fmt"
	"math"
	"syscall"
	"time"
)

// ErrNotRunning is returned when no postmaster runs on the data directory.
var ErrNotRunning = errors.New("no postmaster runs on the data directory")

// StopUnguarded stops a postmaster that was started without a guard. It returns when all server processes have exited,
// or with an error when ctx is done. After timeout without progress of the checkpointer, it escalates to an immediate
// shutdown and then to a kill; zero means no timeout. It also kills the orphans of a dead postmaster.
func StopUnguarded(ctx context.Context, dataDir string, mode Mode, timeout time.Duration) error {
	sig, known := stopSignals[mode]
	if !known {
		return fmt.Errorf("stop mode %q is not smart, fast or immediate", mode)
	}
	if timeout == 0 {
		timeout = math.MaxInt64
	}
	for _, try := range []struct {
		sig     syscall.Signal
		timeout time.Duration
	}{{sig, timeout}, {stopSignals[Immediate], killAfterImmediate}} {
		pid := Postmaster(dataDir)
		if pid == 0 {
			break
		}
		Signal(dataDir, pid, try.sig)
		if err := awaitPostmaster(ctx, dataDir, pid, try.timeout); err != nil {
			return err
		}
	}
	return KillLeftovers(ctx, dataDir)
}

// awaitPostmaster waits until a postmaster has exited or has made no progress for timeout. It returns an error only if
// ctx is done. It checks the process, because the lock file disappears before the postmaster exits.
func awaitPostmaster(ctx context.Context, dataDir string, pid int, timeout time.Duration) error {
	// progressing ends when the checkpointer has been inactive for timeout. It does not inherit the cancellation of
	// ctx, which must be reported as an error.
	progressing, stop := UntilStalled(context.WithoutCancel(ctx), pid, timeout)
	defer stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for runsOn(dataDir, pid) {
		select {
		case <-tick.C:
		case <-progressing.Done():
			return nil
		case <-ctx.Done():
			return fmt.Errorf("postmaster %d has not exited yet: %w", pid, ctx.Err())
		}
	}
	return nil
}

// Reload sends SIGHUP to make a postmaster reload its configuration files. It signals the postmaster directly, because
// a request to the guard would take longer than the reload. It returns ErrNotRunning if there is no postmaster.
func Reload(dataDir string) error {
	pid := Postmaster(dataDir)
	if pid == 0 {
		return fmt.Errorf("%w %s", ErrNotRunning, dataDir)
	}
	Signal(dataDir, pid, syscall.SIGHUP)
	return nil
}
