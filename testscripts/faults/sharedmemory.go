package faults

import (
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// sharedMemory is a set of POSIX shared memory files and System V segments. These outlive their processes, but would
// not survive a host crash.
type sharedMemory struct {
	files    map[string]bool
	segments map[int]bool
}

// sharedBy returns the shared memory that the processes have mapped.
func sharedBy(pids ...int) sharedMemory {
	m := sharedMemory{map[string]bool{}, map[int]bool{}}
	for _, pid := range pids {
		m.add(pid)
	}
	return m
}

// add adds the shared memory that a process has mapped.
func (m *sharedMemory) add(pid int) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return
	}
	mappings, _ := proc.ProcMaps()
	for _, mapping := range mappings {
		switch path, _, _ := strings.Cut(mapping.Pathname, " "); {
		case strings.HasPrefix(path, "/dev/shm/PostgreSQL."):
			m.files[path] = true
		case strings.HasPrefix(path, "/SYSV"):
			m.segments[int(mapping.Inode)] = true // the inode of a segment is its ID
		}
	}
}

// remove frees the shared memory.
func (m *sharedMemory) remove() {
	for path := range m.files {
		_ = os.Remove(path)
	}
	for id := range m.segments {
		_, _ = unix.SysvShmCtl(id, unix.IPC_RMID, nil)
	}
}

// left returns the files and segments that still exist.
func (m *sharedMemory) left() []string {
	var left []string
	for path := range m.files {
		if _, err := os.Stat(path); err == nil {
			left = append(left, path)
		}
	}
	for id := range m.segments {
		var d unix.SysvShmDesc
		if _, err := unix.SysvShmCtl(id, unix.IPC_STAT, &d); err == nil {
			left = append(left, "segment "+strconv.Itoa(id))
		}
	}
	return left
}
