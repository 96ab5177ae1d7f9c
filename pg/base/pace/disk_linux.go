package pace

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Arguments of ioprio_set(2).
const (
	ioprioWhoProcess = 1 // with ID zero, the calling thread
	lowestBestEffort = 2<<13 | 7
)

// WithLowDiskPriority runs fn on a thread whose disk requests have the lowest priority that cannot starve. Goroutines
// that fn starts are not affected. The priority has an effect only with the I/O scheduler BFQ. mq-deadline would need the
// class "idle", in which a read can keep a page of the database locked for ten seconds. See ioprio_set(2).
func WithLowDiskPriority(fn func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	previous, _, errno := unix.Syscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, 0, 0)
	if errno != 0 {
		return fn() // a sandbox forbids these calls
	}
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, lowestBestEffort)
	defer unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, previous)
	return fn()
}

// ReadOnce advises the kernel that reading f is no reason to keep its pages in the cache instead of the database's.
// Linux follows that advice from version 6.3 on. See posix_fadvise(2).
func ReadOnce(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_NOREUSE) }
