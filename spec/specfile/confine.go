package specfile

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// nobody is the number of the user, and of its group, that has no files.
const nobody = 65534

// confine takes from this process what it does not need to compute a spec: memory, time, files and root's power. The limits
// are larger than those of Parse, whose errors say more.
func confine() error {
	limits := map[int]uint64{
		unix.RLIMIT_DATA:  4 * maxMemory, // the runtime and the garbage collector need some of it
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
	// A container may have no other user. The limits hold for root as well.
	_, _, _ = syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody)
	return nil
}
