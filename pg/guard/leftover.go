package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Process is a PostgreSQL process that uses a certain data directory.
type Process struct {
	PID    int
	Parent int
	// Sleeping is set if the process is in interruptible sleep: neither running nor waiting for disk I/O.
	Sleeping bool
}

// Processes returns the PostgreSQL processes that use a data directory, regardless of how they were started. All
// PostgreSQL processes have the data directory as their working directory, even after their postmaster has exited.
// Processes scans all of /proc, which takes a few milliseconds. A missing directory is not an error.
func Processes(dataDir string) ([]Process, error) {
	dir, err := os.Stat(dataDir)
	if os.IsNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var found []Process
	for _, pid := range processes() {
		if p, ok := worksIn(pid, dir); ok {
			found = append(found, p)
		}
	}
	return found, nil
}

// DataDirs returns the data directories of all PostgreSQL servers that run on this host.
func DataDirs() ([]string, error) {
	var dirs []string
	for _, pid := range processes() {
		stat, ok := readStat(pid)
		if !ok || !stat.isLivePostgres() {
			continue
		}
		dir, err := workingDir(pid, os.Readlink)
		if os.IsNotExist(err) {
			continue // the process has exited
		}
		if err != nil {
			return nil, fmt.Errorf("determine the data directory of PostgreSQL process %d: %w", pid, err)
		}
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs, nil
}

// worksIn returns a process, and whether it is a live PostgreSQL process whose working directory is dir.
func worksIn(pid int, dir os.FileInfo) (Process, bool) {
	stat, ok := readStat(pid)
	if !ok || !stat.isLivePostgres() {
		return Process{}, false
	}
	cwd, err := workingDir(pid, os.Stat)
	if err != nil || !os.SameFile(cwd, dir) {
		return Process{}, false
	}
	return Process{PID: pid, Parent: stat.parent, Sleeping: stat.state == 'S'}, true
}

// workingDir calls read with the /proc link to the working directory of a process. In a container, root often lacks
// CAP_SYS_PTRACE and cannot read that link for another user's process. In that case workingDir uses the file system
// identity of the process's owner.
func workingDir[T any](pid int, read func(path string) (T, error)) (T, error) {
	path := "/proc/" + strconv.Itoa(pid) + "/cwd"
	found, err := read(path)
	if !os.IsPermission(err) || os.Geteuid() != 0 {
		return found, err
	}
	owner, err := os.Stat("/proc/" + strconv.Itoa(pid))
	if err != nil {
		return found, err
	}
	stat := owner.Sys().(*syscall.Stat_t)
	as := sysuser.User{Name: strconv.FormatUint(uint64(stat.Uid), 10), UID: stat.Uid, GID: stat.Gid, Other: stat.Uid != 0}
	err = as.Do(func() (err error) {
		found, err = read(path)
		return err
	})
	return found, err
}

// Postmaster returns the process ID of the postmaster that is running on a data directory, regardless of how it was
// started, or zero. Orphaned backends do not count.
func Postmaster(dataDir string) int {
	pid := readLock(filepath.Join(dataDir, "postmaster.pid")).PID
	if pid == 0 || !runsOn(dataDir, pid) {
		return 0
	}
	return pid
}

// Port returns the port of the postmaster that runs on a data directory, or zero.
func Port(dataDir string) int {
	if Postmaster(dataDir) == 0 {
		return 0
	}
	return readLock(filepath.Join(dataDir, "postmaster.pid")).Port
}

// runsOn reports whether pid is a PostgreSQL process that uses a data directory.
func runsOn(dataDir string, pid int) bool {
	dir, err := os.Stat(dataDir)
	if err != nil {
		return false
	}
	_, ok := worksIn(pid, dir)
	return ok
}

// readLock reads postmaster.pid or the lock file of a socket, which begin with the same lines. It returns the zero
// value if there is none.
func readLock(path string) pg.PostmasterPID {
	text, exists, err := sysuser.User{}.ReadFile(path)
	if err != nil || !exists {
		return pg.PostmasterPID{}
	}
	lock, err := pg.ParsePostmasterPID(string(text))
	if err != nil {
		return pg.PostmasterPID{}
	}
	return lock
}

// RemoveStaleLocks removes the lock files of a dead postmaster with which PostgreSQL would not start: postmaster.pid,
// and the lock files of the given Unix sockets. The caller must hold the lock of the data directory and have checked
// that no process uses the directory.
//
// PostgreSQL rejects a lock file without a process ID, which a power loss can leave behind. It also checks only whether
// a process with the ID exists, so it would mistake an unreaped zombie, or an unrelated process after a reboot, for a
// running server. See CreateLockFile in src/backend/utils/init/miscinit.c.
func RemoveStaleLocks(as sysuser.User, dataDir string, sockets ...string) error {
	for _, socket := range sockets {
		// Servers can share a socket directory, so the lock file may belong to another one.
		if lock := readLock(socket + ".lock"); lock.DataDir == "" || lock.DataDir == dataDir {
			_ = as.Remove(socket + ".lock") // if the file remains, PostgreSQL reports an error
		}
	}
	path := filepath.Join(dataDir, "postmaster.pid")
	lock := readLock(path)
	if lock.PID != 0 && !pidInUse(lock.PID) {
		return nil // PostgreSQL removes the file, together with the shared memory that the file names
	}
	if err := removeLocks(as, path, lock); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// removeLocksOf removes the lock files of a killed postmaster, so that nothing has to check later whether that
// postmaster is still running. All server processes must have exited.
func removeLocksOf(as sysuser.User, dataDir string, postmaster int) error {
	path := filepath.Join(dataDir, "postmaster.pid")
	lock := readLock(path)
	// The postmaster has removed its file, or the file belongs to another server.
	if lock.PID != postmaster {
		return nil
	}
	return removeLocks(as, path, lock)
}

// removeLocks removes postmaster.pid, which is at path and has the content lock, and the lock file of its socket.
func removeLocks(as sysuser.User, path string, lock pg.PostmasterPID) error {
	// The socket's lock file is removed first, because postmaster.pid contains its path.
	socket := filepath.Join(lock.SocketDir, ".s.PGSQL."+strconv.Itoa(lock.Port)+".lock")
	if lock.SocketDir != "" && readLock(socket).PID == lock.PID {
		if err := as.Remove(socket); err != nil {
			return err
		}
	}
	return as.Remove(path)
}

// pidInUse reports whether a process ID is in use. It waits up to 250 ms for a zombie to be reaped.
func pidInUse(pid int) bool {
	for range 50 {
		if syscall.Kill(pid, 0) != nil {
			return false
		}
		if stat, ok := readStat(pid); ok && stat.state != 'Z' {
			return true
		}
		time.Sleep(5 * time.Millisecond)
	}
	return true
}

// KillLeftovers kills every PostgreSQL process that uses a data directory. It is meant for the processes that no guard
// can stop: orphans of a dead postmaster, servers that were started manually, and servers whose guard does not respond.
// It returns when all of them have exited, or with an error when ctx is done. It also removes the server's shared
// memory if that memory can be identified.
func KillLeftovers(ctx context.Context, dataDir string) error {
	for {
		found, err := Processes(dataDir)
		if err != nil {
			return fmt.Errorf("find the PostgreSQL processes of %s: %w", dataDir, err)
		}
		if len(found) == 0 {
			_ = clearSharedMemory(dataDir) // if this fails, PostgreSQL removes it at the next start
			return nil
		}
		killTrees(dataDir, found)
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d PostgreSQL processes of %s could not be killed, for example %d: %w; "+
				"they may hang in the kernel on a broken disk",
				len(found), dataDir, found[0].PID, ctx.Err())
		case <-time.After(time.Millisecond):
		}
	}
}

// killTrees first suspends the topmost processes with SIGSTOP, so that they cannot fork. It then kills their
// descendants, and finally the topmost processes.
func killTrees(dataDir string, found []Process) {
	member := make(map[int]bool, len(found))
	for _, p := range found {
		member[p.PID] = true
	}
	var tops []int
	for _, p := range found {
		if !member[p.Parent] {
			tops = append(tops, p.PID)
			Signal(dataDir, p.PID, unix.SIGSTOP)
		}
	}
	for _, p := range found {
		if member[p.Parent] {
			Signal(dataDir, p.PID, unix.SIGKILL)
		}
	}
	for _, pid := range tops {
		Signal(dataDir, pid, unix.SIGKILL)
	}
}

// Signal signals a PostgreSQL process that uses a data directory, such as its walreceiver. It returns false if the
// process has exited. It uses a pidfd, so that it never signals another process that has reused the process ID. Kernels
// before 5.3 have no pidfds, so a small risk remains there.
func Signal(dataDir string, pid int, sig syscall.Signal) (sent bool) {
	fd, openErr := unix.PidfdOpen(pid, 0)
	if openErr == nil {
		defer unix.Close(fd)
	}
	// The pidfd is opened before the check. The signal thus cannot reach a later process that reuses the ID.
	if !runsOn(dataDir, pid) {
		return false
	}
	if openErr == nil {
		return unix.PidfdSendSignal(fd, sig, nil, 0) == nil
	}
	return syscall.Kill(pid, sig) == nil
}
