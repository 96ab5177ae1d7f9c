package faults

import (
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// sharedMemory is what processes share by name or number: POSIX files by their paths,
// System V segments by their ids. It outlives them, though no host that goes down.
type sharedMemory struct {
	files    map[string]bool
	segments map[int]bool
}

// sharedBy is the memory that processes share.
func sharedBy(pids ...int) sharedMemory {
	m := sharedMemory{map[string]bool{}, map[int]bool{}}
	for _, pid := range pids {
		m.add(pid)
	}
	return m
}

// add adds what a process has mapped.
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

// remove gives the memory back.
func (m *sharedMemory) remove() {
	for path := range m.files {
		_ = os.Remove(path)
	}
	for id := range m.segments {
		_, _ = unix.SysvShmCtl(id, unix.IPC_RMID, nil)
	}
}

// left is what of the memory is still there.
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
