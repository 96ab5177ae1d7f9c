package guard

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// AwaitExit blocks until a process exits or ctx is done. The process need not be a child of the caller. It returns nil
// if the process has exited, and an error if ctx is done or the kernel lacks pidfd_open(2) (before Linux 5.3).
func AwaitExit(ctx context.Context, pid int) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("watch process %d: %w", pid, err)
	}
	if err := unix.SetNonblock(fd, true); err != nil { // wait in the runtime's poller instead of blocking a thread
		return errors.Join(err, unix.Close(fd))
	}
	file := os.NewFile(uintptr(fd), "pidfd")
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	// A pidfd becomes readable when its process exits. Read waits for that whenever the function returns false, and
	// fails when the file is closed.
	return raw.Read(func(fd uintptr) (ended bool) {
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			if !errors.Is(err, unix.EINTR) {
				return n != 0
			}
		}
	})
}
