package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// SinceBoot returns the time since boot (CLOCK_BOOTTIME). It is the same in all processes and, unlike the monotonic
// clock of package time, includes time spent suspended.
func SinceBoot() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic("CLOCK_BOOTTIME: " + err.Error()) // available since Linux 2.6.39
	}
	return time.Duration(now.Nano())
}
