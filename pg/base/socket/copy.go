package socket

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Copy duplicates the sockets of a process for which wanted returns true, and returns their descriptors. The caller
// must close them.
//
// Copy needs Linux 5.6 and permission to trace the process, which root often lacks in a container. See
// https://man7.org/linux/man-pages/man2/pidfd_getfd.2.html.
func Copy(pid int, wanted func(socket int) bool) (sockets []int, err error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	defer unix.Close(process)
	dir := "/proc/" + strconv.Itoa(pid) + "/fd"
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var numbers []int // listed up front: if pid is this process, each duplicate adds an entry
	for _, entry := range entries {
		target, err := os.Readlink(filepath.Join(dir, entry.Name()))
		if number, _ := strconv.Atoi(entry.Name()); err == nil && strings.HasPrefix(target, "socket:") {
			numbers = append(numbers, number)
		}
	}
	for _, number := range numbers {
		socket, err := unix.PidfdGetfd(process, number, 0)
		if errors.Is(err, unix.EBADF) {
			continue // the process has closed it meanwhile
		}
		if err != nil {
			CloseAll(sockets)
			return nil, fmt.Errorf("copy a socket of process %d: %w", pid, err)
		}
		if !wanted(socket) {
			unix.Close(socket)
			continue
		}
		sockets = append(sockets, socket)
	}
	return sockets, nil
}

// CloseAll closes descriptors, and ignores errors.
func CloseAll(sockets []int) {
	for _, socket := range sockets {
		unix.Close(socket)
	}
}
