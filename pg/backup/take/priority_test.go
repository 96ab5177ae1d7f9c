package take

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

func TestABackupReadsWithALowDiskPriority(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s := startPrimary(t)
	repository, _ := newRepository(t, "zstd", false)
	o := options(t, s, repository)
	var priority uintptr
	sampled := false
	o.Progress = func(done, _ pg.Bytes) {
		if sampled || done == 0 {
			return
		}
		sampled = true
		// A reader reports the first bytes from its own thread.
		const whoProcess, callingThread = 1, 0
		priority, _, _ = unix.Syscall(unix.SYS_IOPRIO_GET, whoProcess, callingThread, 0)
	}
	if _, err := Take(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if class, level := priority>>13, priority&7; class != 2 || level != 7 {
		t.Errorf("a reader has class %d and level %d, want 2 (best effort) and 7", class, level)
	}
}
