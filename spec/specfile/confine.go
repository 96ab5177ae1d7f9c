package specfile

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// nobody is the conventional ID of the unprivileged user and group.
const nobody = 65534

// confine limits the memory, CPU time and file size of this process, and drops root privileges. The limits are higher
// than those of Evaluate, whose errors are more informative.
func confine() error {
	limits := map[int]uint64{
		unix.RLIMIT_DATA:  4 * maxMemory, // headroom for the runtime and the garbage collector
		unix.RLIMIT_CPU:   uint64(2 * maxDuration.Seconds()),
		unix.RLIMIT_FSIZE: 0,
		unix.RLIMIT_CORE:  0,
	}
	for resource, limit := range limits {
		if err := unix.Setrlimit(resource, &unix.Rlimit{Cur: limit, Max: limit}); err != nil {
			return fmt.Errorf("set resource limits for spec evaluation: %w", err)
		}
	}
	if os.Geteuid() != 0 {
		return nil
	}
	// This can fail in a container with no other user. The limits apply to root as well.
	_ = syscall.Setgroups(nil)
	_ = syscall.Setgid(nobody)
	_ = syscall.Setuid(nobody)
	return nil
}
