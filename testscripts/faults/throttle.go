package faults

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// The limits of a volume are those of a basic cloud disk. The kernel applies them to reads and writes separately.
const (
	requestsPerSecond = 3000
	bytesPerSecond    = 125_000_000
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	blkioRoot  = cgroupRoot + "/blkio"
)

// throttle limits the I/O of one block device, including the kernel's writeback of the page cache.
//
// With cgroup v1, writeback belongs to the root cgroup, so the device is limited there. With cgroup v2, it belongs to
// the cgroup of the process that wrote the file, and the root has no limits, so the host's processes get a cgroup.
//
// See https://docs.kernel.org/admin-guide/cgroup-v2.html#writeback.
type throttle struct {
	device string   // MAJOR:MINOR
	cgroup *os.File // nil with cgroup v1
}

func newThrottle(device string) (*throttle, error) {
	t := &throttle{device: device}
	if _, err := os.Stat(blkioRoot); err == nil {
		return t, t.reset()
	}
	// The memory controller tracks the owners of dirty pages.
	if err := os.WriteFile(cgroupRoot+"/cgroup.subtree_control", []byte("+io +memory"), 0); err != nil {
		return nil, err
	}
	dir := filepath.Join(cgroupRoot, "ram-test-"+device)
	err := os.MkdirAll(dir, 0o755)
	if err != nil {
		return nil, err
	}
	t.cgroup, err = os.Open(dir)
	if err != nil {
		return nil, err
	}
	return t, t.reset()
}

// reset sets the usual limits.
func (t *throttle) reset() error { return t.limit(requestsPerSecond, bytesPerSecond) }

// limit sets the numbers of requests and of bytes per second.
func (t *throttle) limit(requests, bytes int) error {
	if t.cgroup == nil {
		return t.setBlkioLimits(requests, bytes)
	}
	limits := fmt.Sprintf("%s riops=%d wiops=%[2]d rbps=%d wbps=%[3]d", t.device, requests, bytes)
	return os.WriteFile(filepath.Join(t.cgroup.Name(), "io.max"), []byte(limits), 0)
}

// setBlkioLimits sets the device's limits per second with cgroup v1. Zero removes a limit.
func (t *throttle) setBlkioLimits(requests, bytes int) error {
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	cgroups, err := self.Cgroups()
	if err != nil {
		return err
	}
	dirs := []string{blkioRoot}
	for _, own := range cgroups {
		if slices.Contains(own.Controllers, "blkio") && own.Path != "/" {
			dirs = append(dirs, blkioRoot+own.Path) // limits are not inherited
		}
	}
	limits := map[string]int{"read_iops": requests, "write_iops": requests, "read_bps": bytes, "write_bps": bytes}
	for _, dir := range dirs {
		for name, limit := range limits {
			file := filepath.Join(dir, "blkio.throttle."+name+"_device")
			if err := os.WriteFile(file, fmt.Appendf(nil, "%s %d", t.device, limit), 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// include makes the limits apply to a command that has not started yet.
func (t *throttle) include(cmd *exec.Cmd) {
	if t.cgroup != nil {
		cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
		cmd.SysProcAttr.UseCgroupFD = true
		cmd.SysProcAttr.CgroupFD = int(t.cgroup.Fd())
	}
}

// remove removes the limits. All included processes must have been killed.
func (t *throttle) remove() error {
	if t.cgroup == nil {
		return t.setBlkioLimits(0, 0)
	}
	// A killed process leaves its cgroup after it has left its namespaces.
	return errors.Join(t.cgroup.Close(), retry(10*time.Second, func() error { return os.Remove(t.cgroup.Name()) }))
}
