package pace

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// writeBackStep is the number of bytes of a file that WriteBack submits at once. Even if every second page is dirty, a
	// disk with 3,000 requests per second writes them in a sixth of a second.
	writeBackStep = 8 << 20
	// slowStep is the duration of a step that shows a disk to be slower than a program that fills the page cache.
	slowStep = 25 * time.Millisecond
)

// WriteBack writes the modified pages of a file to disk in small steps. A flush and the kernel's own writeback submit
// everything at once. If the disk is throttled, the commits of a server on that disk then wait behind those requests,
// possibly for long enough to cause a failover.
//
// slow, if not nil, is called during each step that the disk does not complete promptly. It runs on another goroutine,
// and has returned before the next step.
//
// WriteBack makes nothing durable; see sync_file_range(2). It returns an error if a write fails or ctx is done.
func WriteBack(ctx context.Context, file *os.File, size int64, slow func()) error {
	for offset := int64(0); offset < size; offset += writeBackStep {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := callIfSlow(slow, func() error {
			return unix.SyncFileRange(int(file.Fd()), offset, writeBackStep, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
		})
		if errors.Is(err, errors.ErrUnsupported) {
			return nil
		}
		if err != nil {
			return &fs.PathError{Op: "write", Path: file.Name(), Err: err}
		}
	}
	return nil
}

// callIfSlow returns the result of step, and calls slow once step has taken slowStep. It waits for that call.
func callIfSlow(slow func(), step func() error) error {
	if slow == nil {
		return step()
	}
	returned := make(chan struct{})
	timer := time.AfterFunc(slowStep, func() {
		defer close(returned)
		slow()
	})
	err := step()
	if !timer.Stop() {
		<-returned
	}
	return err
}

// KernelWritesBackSoon reports whether the host's dirty pages approach the number at which the kernel begins its own
// writeback (vm.dirty_background_ratio). It reports false if that is unknown. See proc_vmstat(5).
func KernelWritesBackSoon() bool {
	text, _ := os.ReadFile("/proc/vmstat")
	return nearsThreshold(string(text))
}

func nearsThreshold(vmstat string) bool {
	pages := func(name string) int64 {
		_, rest, _ := strings.Cut("\n"+vmstat, "\n"+name+" ")
		value, _, _ := strings.Cut(rest, "\n")
		count, _ := strconv.ParseInt(value, 10, 64)
		return count
	}
	threshold := pages("nr_dirty_background_threshold")
	return threshold > 0 && pages("nr_dirty") > threshold/2
}
