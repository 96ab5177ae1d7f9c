package faults

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	// volumeSize is the capacity of a volume in bytes. Only the blocks that were written take space on the machine.
	volumeSize = 12 << 30
	// imageDir contains the unnamed files of the volumes. It is not TMPDIR, which is usually in memory.
	imageDir = "/var/tmp"
	// firstLoop is the lowest number of a volume's loop device. A killed test leaves its limits on the device, so the
	// number is far above those that other programs get.
	firstLoop = 7700
)

// volume is the disk of a busy host: an ext4 file system on a throttled loop device.
type volume struct {
	number   int
	device   *os.File // the kernel frees the image once this is closed and the file system is unmounted
	throttle *throttle
	// dirs are the mount points, which have the same parent. Each shows its own directory of the file system.
	dirs []string
}

// newVolume creates a volume and mounts it on dirs.
func newVolume(dirs ...string) (*volume, error) {
	v := &volume{dirs: dirs}
	if err := v.attach(); err != nil {
		return nil, fmt.Errorf("create a loop device: %w", err)
	}
	if err := v.initialize(); err != nil {
		return nil, errors.Join(err, v.close())
	}
	return v, nil
}

// attach binds an empty image to the first unused loop device. See loop(4).
func (v *volume) attach() error {
	image, err := os.CreateTemp(imageDir, "ram-volume-")
	if err != nil {
		return err
	}
	defer image.Close()
	if err := errors.Join(os.Remove(image.Name()), image.Truncate(volumeSize)); err != nil {
		return err
	}
	config := unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for v.number = firstLoop; ; v.number++ {
		if err := v.control(unix.LOOP_CTL_ADD); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
		v.device, err = os.OpenFile(fmt.Sprint("/dev/loop", v.number), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		err = unix.IoctlLoopConfigure(int(v.device.Fd()), &config)
		if err == nil {
			return nil
		}
		v.device.Close()
		if !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
}

// control adds or removes the loop device.
func (v *volume) control(request uint) error {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return err
	}
	defer control.Close()
	return unix.IoctlSetInt(int(control.Fd()), request, v.number)
}

// attribute returns the path of one of the device's files in sysfs.
func (v *volume) attribute(name string) string {
	return fmt.Sprintf("/sys/block/loop%d/%s", v.number, name)
}

// initialize configures, formats and mounts the device.
func (v *volume) initialize() error {
	err := errors.Join(
		// As on a cloud volume, a completed write is durable. A flush would wait for the machine's disk, and thus for
		// the other hosts.
		os.WriteFile(v.attribute("queue/write_cache"), []byte("write through"), 0),
		os.WriteFile(v.attribute("queue/read_ahead_kb"), []byte("128"), 0),
	)
	if err != nil {
		return err
	}
	mkfs := exec.Command("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init,lazy_journal_init", v.device.Name())
	if output, err := mkfs.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", mkfs, err, output)
	}
	id, err := os.ReadFile(v.attribute("dev"))
	if err != nil {
		return err
	}
	v.throttle, err = newThrottle(strings.TrimSpace(string(id)))
	if err != nil {
		return fmt.Errorf("throttle %s: %w", v.device.Name(), err)
	}
	return v.mount()
}

// mount mounts the file system, which replays its journal if necessary.
func (v *volume) mount() (err error) {
	root := filepath.Join(filepath.Dir(v.dirs[0]), "volume")
	if err := os.MkdirAll(root, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(v.device.Name(), root, "ext4", 0, "noinit_itable"); err != nil {
		return fmt.Errorf("mount %s: %w", v.device.Name(), err)
	}
	defer func() { err = errors.Join(err, removeMountPoint(root)) }()
	for _, dir := range v.dirs {
		source := filepath.Join(root, filepath.Base(dir))
		if err := errors.Join(os.MkdirAll(source, 0o755), os.MkdirAll(dir, 0o755)); err != nil {
			return err
		}
		if err := unix.Mount(source, dir, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("mount %s: %w", dir, err)
		}
	}
	return nil
}

// removeMountPoint unmounts and removes dir. The removal also detaches the copies of the mount in other namespaces; see
// mount_namespaces(7).
func removeMountPoint(dir string) error {
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return os.Remove(dir)
}

// remount unmounts and mounts the file system, which empties its page cache. No file may be open.
func (v *volume) remount() error {
	for _, dir := range v.dirs {
		if err := removeMountPoint(dir); err != nil {
			return err
		}
	}
	// An exclusive open fails until the kernel has released the file system. A new mount would reuse it until then.
	for deadline := time.Now().Add(cluster.Timeout); ; time.Sleep(10 * time.Millisecond) {
		device, err := os.OpenFile(v.device.Name(), os.O_RDONLY|os.O_EXCL, 0)
		if err == nil {
			device.Close()
			return v.mount()
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

// shutDown discards all data and metadata that have not reached the device. Every access then fails until remount.
func (v *volume) shutDown() error {
	// EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH of <linux/ext4.h>.
	const shutdown, withoutFlush = 0x8004587d, 2
	return v.withDir(func(fd int) error { return unix.IoctlSetPointerInt(fd, shutdown, withoutFlush) })
}

// sync writes all changes to the device.
func (v *volume) sync() error { return v.withDir(unix.Syncfs) }

// withDir calls f with the descriptor of a directory in the file system.
func (v *volume) withDir(f func(fd int) error) error {
	dir, err := os.Open(v.dirs[0])
	if err != nil {
		return err
	}
	defer dir.Close()
	return f(int(dir.Fd()))
}

// evict removes the clean pages of all files from the page cache. It skips the files that cannot be opened.
func (v *volume) evict() {
	for _, dir := range v.dirs {
		_ = filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil
			}
			if file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil { // see blockFile
				_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
				file.Close()
			}
			return nil
		})
	}
}

// bytesRead returns a counter of the bytes that were read from the device.
//
// See https://docs.kernel.org/block/stat.html.
func (v *volume) bytesRead() (int64, error) {
	const sectorsRead, sectorSize = 2, 512
	text, err := os.ReadFile(v.attribute("stat"))
	if err != nil {
		return 0, err
	}
	sectors, err := strconv.ParseInt(strings.Fields(string(text))[sectorsRead], 10, 64)
	return sectors * sectorSize, err
}

// close releases the volume. A file system that is still mounted, as with RAM_TEST_KEEP, remains usable.
func (v *volume) close() error {
	var err error
	if v.throttle != nil {
		err = v.throttle.remove()
	}
	v.device.Close()
	_ = v.control(unix.LOOP_CTL_REMOVE) // fails while it is mounted; a later volume then reuses the device
	return err
}
