package guard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// The layout, on 64-bit machines, of PostgreSQL's System V shared memory block (PGShmemHeader), and of the control
// segment that lists its dynamic shared memory (dsm_control_header).
const (
	blockMagic   = 679834894
	controlMagic = 0x9a503d32
	blockSize    = 48 // minimum
	// Offsets in the block. The inode follows the device.
	atControl, atDevice, atDevice19 = 24, 40, 32
	// Offsets in the control segment: the number of used items, the capacity, and the first item. An item begins with
	// its handle and its reference count.
	atCount, atCapacity, atFirst = 4, 8, 16
)

// sharedMemoryDir is Linux's directory for POSIX shared memory.
const sharedMemoryDir = "/dev/shm"

// clearSharedMemory removes the shared memory of a killed server. PostgreSQL removes that memory only when it starts on
// the same directory again. If the directory were replaced instead, a megabyte of memory and one of the machine's 4,096
// System V segments would leak. The caller must have checked that no process uses the directory.
func clearSharedMemory(dataDir string) error {
	id, exists := blockOf(dataDir)
	if !exists {
		return nil
	}
	var info unix.SysvShmDesc
	if _, err := unix.SysvShmCtl(id, unix.IPC_STAT, &info); err != nil {
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EIDRM) {
			// The block has been removed already.
			return nil
		}
		return fmt.Errorf("read the status of the shared memory of %s: %w", dataDir, err)
	}
	// IDs are reused. A block that is attached, or is too small for PostgreSQL's header, is not the dead server's.
	if info.Nattch != 0 || info.Segsz < blockSize {
		return nil
	}
	control, ours, err := readBlock(id, dataDir)
	if err != nil || !ours {
		return err
	}
	if control != 0 {
		// The block's owner controls the segment list, and must not be able to make root remove other users' files.
		owner := sysuser.User{UID: info.Perm.Uid, GID: info.Perm.Gid, Other: os.Geteuid() == 0 && info.Perm.Uid != 0}
		removeDynamic(owner.WithoutRoot(), control)
	}
	if _, err := unix.SysvShmCtl(id, unix.IPC_RMID, nil); err != nil {
		return fmt.Errorf("remove the shared memory of %s: %w", dataDir, err)
	}
	return nil
}

// blockOf returns the ID of the System V block that postmaster.pid names. A server that was shut down cleanly has none.
func blockOf(dataDir string) (id int, exists bool) {
	keyAndID := strings.Fields(readLock(filepath.Join(dataDir, "postmaster.pid")).SharedMemoryKey)
	if len(keyAndID) != 2 {
		return 0, false
	}
	id, err := strconv.Atoi(keyAndID[1])
	return id, err == nil
}

// readBlock returns the handle of the control segment. It also reports whether the block belongs to the data directory,
// because IDs are reused.
func readBlock(id int, dataDir string) (control uint32, ours bool, err error) {
	dir, err := os.Stat(dataDir)
	if err != nil {
		return 0, false, err
	}
	block, err := unix.SysvShmAttach(id, 0, unix.SHM_RDONLY)
	if err != nil {
		return 0, false, fmt.Errorf("read the shared memory of %s: %w", dataDir, err)
	}
	defer func() { err = errors.Join(err, unix.SysvShmDetach(block)) }()
	stat, order := dir.Sys().(*syscall.Stat_t), binary.NativeEndian
	isAt := func(at int) bool {
		return len(block) >= at+16 && order.Uint64(block[at:]) == stat.Dev && order.Uint64(block[at+8:]) == stat.Ino
	}
	namesDirectory := isAt(atDevice) || isAt(atDevice19) // up to version 18, and from 19
	ours = order.Uint32(block) == blockMagic && namesDirectory
	return order.Uint32(block[atControl:]), ours, nil
}

// removeDynamic removes a dynamic shared memory control segment and the segments that it lists. It handles only POSIX
// shared memory, whose segments are files in sharedMemoryDir.
func removeDynamic(as sysuser.User, control uint32) {
	path := func(handle uint32) string {
		return filepath.Join(sharedMemoryDir, fmt.Sprintf("PostgreSQL.%d", handle))
	}
	list, _, err := as.ReadFile(path(control))
	if err != nil || len(list) < atFirst {
		return
	}
	order := binary.NativeEndian
	count, capacity := int(order.Uint32(list[atCount:])), int(order.Uint32(list[atCapacity:]))
	if order.Uint32(list) != controlMagic || count > capacity {
		return
	}
	for n := range count {
		size := (len(list) - atFirst) / capacity // items are larger since version 14
		item := list[atFirst+n*size:]
		// An item whose reference count is zero is unused.
		if size >= 8 && order.Uint32(item[4:]) != 0 {
			_ = as.Remove(path(order.Uint32(item)))
		}
	}
	_ = as.Remove(path(control))
}
