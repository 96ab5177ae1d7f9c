// Package clock provides a low-overhead ticker, a cancelable sleep, and the time since boot.
package clock

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Ticker is a ticker backed by a timerfd. It wakes the process once per tick, whereas a time.Ticker wakes it twice,
// because Go's runtime first sleeps for whole milliseconds and then for the remainder. The zero value is ready to use.
// A Ticker is not safe for concurrent use.
type Ticker struct {
	timer    *os.File
	interval time.Duration
}

// Wait returns true at the next tick, or false when ctx is done. Missed ticks count as one. A call with a different
// interval restarts the timer.
func (m *Ticker) Wait(ctx context.Context, interval time.Duration) bool {
	if interval != m.interval {
		m.Close()
		m.timer = newTimer(interval)
		m.interval = interval
	}
	if m.timer == nil {
		return Sleep(ctx, interval)
	}
	timer := m.timer // the function below may run after m.timer was replaced
	stop := context.AfterFunc(ctx, func() { _ = timer.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	var ticks [8]byte
	if _, err := timer.Read(ticks[:]); err != nil || ctx.Err() != nil {
		m.Close()
		return false
	}
	return true
}

// Close stops the timer. Wait starts it again.
func (m *Ticker) Close() {
	if m.timer != nil {
		m.timer.Close()
	}
	*m = Ticker{}
}

// newTimer returns nil if the process has no free file descriptor.
func newTimer(interval time.Duration) *os.File {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	every := unix.NsecToTimespec(interval.Nanoseconds())
	if unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Interval: every, Value: every}, nil) != nil {
		timer.Close()
		return nil
	}
	return timer
}

// Sleep returns true after d, or false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// SinceBoot returns the time since boot (CLOCK_BOOTTIME). It is the same in all processes and, unlike the monotonic
// clock of package time, includes time spent suspended.
func SinceBoot() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic("CLOCK_BOOTTIME: " + err.Error()) // available since Linux 2.6.39
	}
	return time.Duration(now.Nano())
}
