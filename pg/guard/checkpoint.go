package guard

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// sampleInterval is the time between two inspections of a server that performs a checkpoint.
const sampleInterval = 100 * time.Millisecond

// ErrStalled is the cause with which a context of UntilStalled ends if the checkpointer is inactive.
var ErrStalled = errors.New("the checkpointer has made no progress")

// UntilStalled returns a context that is canceled with ErrStalled once the checkpointer of a postmaster has made no
// progress for timeout. The caller must call stop.
func UntilStalled(ctx context.Context, postmaster int, timeout time.Duration) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("%w for %s", ErrStalled, timeout)) })
	go func() {
		defer timer.Stop()
		WatchCheckpointer(ctx, postmaster, func() { timer.Reset(timeout) })
	}()
	return ctx, func() { cancel(nil) }
}

// AwaitStuckShutdown returns true once a fast shutdown has made no progress for timeout, and false when ctx is done.
// The checkpointer's work counts as progress only after the last session has exited. Until then, that work belongs to
// an ordinary checkpoint.
func AwaitStuckShutdown(ctx context.Context, as sysuser.User, dataDir string, timeout time.Duration) bool {
	watch, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	postmaster := Postmaster(dataDir)
	if clock.Poll(watch, sampleInterval, func() bool { return hasEndedSessions(as, dataDir, postmaster) }) {
		timer.Reset(timeout)
		WatchCheckpointer(watch, postmaster, func() { timer.Reset(timeout) })
	}
	return ctx.Err() == nil
}

// WatchCheckpointer calls advanced whenever the checkpointer of a postmaster has made progress, at most ten times a
// second. It returns when ctx is done. A checkpointer that cannot be inspected never advances.
//
// PostgreSQL has no view of a checkpoint's progress, and accepts no sessions during a shutdown, so the evidence comes
// from the kernel; see proc(5).
func WatchCheckpointer(ctx context.Context, postmaster int, advanced func()) {
	var previous workSample
	for clock.Sleep(ctx, sampleInterval) {
		current := sampleWork(previous.pid)
		if current.pid == 0 {
			// The checkpointer has not been found yet, or has exited. A new one has no earlier sample for a comparison.
			current = sampleWork(checkpointerOf(postmaster))
		} else if current.advancedSince(previous) {
			advanced()
		}
		previous = current
	}
}

// workSample holds the kernel's counters of a process. Its pid is zero if the process cannot be inspected.
type workSample struct {
	pid          int
	writtenBytes uint64
	cpuTicks     uint
	wakeups      uint64
	awaitsDisk   bool
}

func sampleWork(pid int) workSample {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return workSample{}
	}
	stat, statErr := proc.Stat()
	status, statusErr := proc.NewStatus()
	if statErr != nil || statusErr != nil {
		return workSample{}
	}
	io, _ := proc.IO() // needs the right to trace the process, which root often lacks in a container
	return workSample{
		pid: pid, writtenBytes: io.WChar, cpuTicks: stat.UTime + stat.STime,
		wakeups: status.VoluntaryCtxtSwitches, awaitsDisk: stat.State == "D",
	}
}

// advancedSince reports whether the process has worked since the previous sample. Wakeups alone prove nothing, because
// the checkpointer polls while it waits for a WAL sender, which may never finish.
func (s workSample) advancedSince(previous workSample) bool {
	const pollingTicks = 2 // user time and system time can each advance by one tick through rounding
	writes := s.writtenBytes > previous.writtenBytes
	flushes := s.awaitsDisk && s.wakeups > previous.wakeups // a disk that hangs completes no request
	computes := s.cpuTicks > previous.cpuTicks+pollingTicks
	return writes || flushes || computes
}

// checkpointerTitle allows for cluster_name, and for the activity that PostgreSQL 14 and later add.
var checkpointerTitle = regexp.MustCompile(`^postgres: (?:.*: )?checkpointer(?: +performing [a-z -]+)?$`)

// checkpointerOf returns the process ID of a postmaster's checkpointer, or zero.
func checkpointerOf(postmaster int) int {
	for _, pid := range childrenOf(postmaster) {
		if checkpointerTitle.MatchString(titleOf(pid)) {
			return pid
		}
	}
	return 0
}

// hasEndedSessions reports whether all sessions of a stopping primary have exited. The server can then never commit
// again: the postmaster admits no new session, and does not restart after a crash in a shutdown. See
// PostmasterStateMachine in postmaster.c.
func hasEndedSessions(as sysuser.User, dataDir string, postmaster int) bool {
	if readLock(filepath.Join(dataDir, "postmaster.pid")).Status != "stopping" {
		return false // the control file may still describe the previous shutdown
	}
	// The kernel's list of children can omit some while others exit.
	if len(clientProcesses(childrenByParent(postmaster))) == 0 {
		return true
	}
	// Logical consumers may still be connected. The shutdown checkpoint then proves that the sessions have exited.
	content, _, err := as.ReadFile(filepath.Join(dataDir, "global", "pg_control"))
	if err != nil {
		return false
	}
	control, err := pg.ParseControlData(content)
	if err != nil {
		return false
	}
	return control.State == "shutting down" || control.State == "shut down"
}

// shutdownWatch follows a fast shutdown for the guard's loop, which must never block on a disk. The channels of the
// zero value deliver nothing.
type shutdownWatch struct {
	// advanced receives a value whenever the checkpointer has made progress.
	advanced chan struct{}
	// commitsEnded receives one value when hasEndedSessions is true.
	commitsEnded chan struct{}
}

// watchShutdown starts a shutdownWatch, which ends with the guard's process.
func watchShutdown(cfg Config, postmaster int) shutdownWatch {
	w := shutdownWatch{advanced: make(chan struct{}), commitsEnded: make(chan struct{})}
	go WatchCheckpointer(context.Background(), postmaster, func() { w.advanced <- struct{}{} })
	go func() {
		clock.Poll(context.Background(), sampleInterval, func() bool {
			return hasEndedSessions(cfg.User, cfg.DataDir, postmaster)
		})
		w.commitsEnded <- struct{}{}
	}()
	return w
}
