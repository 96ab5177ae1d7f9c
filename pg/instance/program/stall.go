package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
)

// ErrStalled is returned by Runner.Run for a program that was killed because it made no progress.
var ErrStalled = errors.New("killed, because it made no progress")

// DefaultStallTimeout is the default of Runner.StallTimeout.
const DefaultStallTimeout = 5 * time.Minute

// activity holds the kernel's counters for a process. None of them changes while the process is blocked or stopped.
type activity struct{ cpuTicks, wakeups, ioBytes uint64 }

// activityOf returns false if the process cannot be inspected.
func activityOf(pid int) (activity, bool) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return activity{}, false
	}
	stat, statErr := proc.Stat()
	status, statusErr := proc.NewStatus()
	io, _ := proc.IO() // needs the right to trace the process, which root often lacks in a container
	return activity{uint64(stat.UTime + stat.STime), status.VoluntaryCtxtSwitches, io.RChar + io.WChar},
		statErr == nil && statusErr == nil
}

// watchProgress calls kill if process pid is inactive for the stall timeout. It returns when ctx is done, or
// immediately if ctx has a deadline. Child processes are ignored, because a child may stay active while the program
// hangs.
func (r Runner) watchProgress(ctx context.Context, c Command, pid int, kill context.CancelCauseFunc) {
	if _, limited := ctx.Deadline(); limited {
		return
	}
	timeout := max(cmp.Or(r.StallTimeout, DefaultStallTimeout), c.MinStallTimeout)
	// Count samples instead of comparing times, so that a frozen ramd is not mistaken for a stalled program.
	const samples = 10
	var last activity
	for unchanged := 0; unchanged < samples; {
		if !clock.Sleep(ctx, timeout/samples) {
			return
		}
		if now, known := activityOf(pid); known && now == last {
			unchanged++
		} else {
			last, unchanged = now, 0
		}
	}
	kill(fmt.Errorf("%w for %s", ErrStalled, spec.Duration(timeout)))
}
