package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/pg/base/flock"
)

// LockPath returns the file that a ramd keeps locked.
func LockPath(dataDir string) string { return filepath.Join(dataDir, "ramd.lock") }

// LockDataDir creates ramd's data directory if necessary and locks it until release is called. It fails if the
// directory is not writable or another ramd holds the lock.
func LockDataDir(dataDir string, s Start) (release func(), err error) {
	// By default PostgreSQL's data directory is below dataDir, so PostgreSQL's user needs search permission.
	if err := os.MkdirAll(dataDir, 0o755); err != nil {
		return nil, fmt.Errorf("create ramd's data directory: %w: choose another with --data-dir", err)
	}
	lock, err := os.OpenFile(LockPath(dataDir), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("ramd's data directory is not writable: %w: choose another with --data-dir", err)
	}
	if flock.Lock(lock, lockTimeout) != nil {
		lock.Close()
		who := "another ramd"
		if r, err := FindRunning(dataDir); err == nil {
			who = fmt.Sprintf("ramd of node %s (pid %d)", r.Node, r.PID)
		}
		return nil, fmt.Errorf("%s already runs on %s: stop it, or give this one its own --data-dir", who, dataDir)
	}
	err = writeRunning(dataDir, statedir.Running{
		PID: os.Getpid(), Address: s.listenAddress(s.Node.Ports.API),
		Node: s.Node.Name, Cluster: s.Spec.Name, Started: time.Now(),
	})
	// A full disk must not keep ramd from starting. FindRunning then detects it by its lock.
	if err != nil && !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		lock.Close()
		return nil, fmt.Errorf("write to ramd's data directory: %w", err)
	}
	return func() {
		_ = writeInPlace(statedir.RunningPath(dataDir), nil)
		lock.Close()
	}, nil
}

func writeRunning(dataDir string, r statedir.Running) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return writeInPlace(statedir.RunningPath(dataDir), text)
}

// runningSize is the size in bytes to which the file that contains statedir.Running is padded with spaces.
const runningSize = 1024

// writeInPlace overwrites a small file without freeing its blocks, so that it can be rewritten when the disk is full.
func writeInPlace(path string, content []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	text := append(content, bytes.Repeat([]byte(" "), max(0, runningSize-len(content)))...)
	_, err = file.WriteAt(text, 0)
	return errors.Join(err, file.Close())
}

// lockTimeout is how long the lock may outlast a killed ramd. The exiting process still holds the lock, and so does a
// newly forked child that has not called exec yet.
const lockTimeout = 3 * time.Second

// ErrNotRunning indicates that no ramd is running on a data directory.
var ErrNotRunning = errors.New("no ramd runs")

// FindRunning returns the ramd that was last started on a data directory. The error wraps ErrNotRunning if there was
// none or it shut down cleanly. The process may have been killed; see HoldsLock.
func FindRunning(dataDir string) (statedir.Running, error) {
	var r statedir.Running
	b, err := os.ReadFile(statedir.RunningPath(dataDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if json.Valid(b) { // it is blank after a clean shutdown, and may be incomplete after a power loss
		return r, json.Unmarshal(b, &r)
	}
	if flock.Held(LockPath(dataDir)) {
		return r, fmt.Errorf("a ramd runs on %s, but its address is not recorded there because the disk was full or "+
			"the file was deleted: use ramctrl with --addr; "+
			"to stop ramd, send it SIGTERM", dataDir)
	}
	return r, fmt.Errorf("%w on %s", ErrNotRunning, dataDir)
}

// HoldsLock reports whether a process is the ramd of a data directory, by looking for the lock file among its open
// files. The PID alone is not enough, since it is often reused after a reboot. HoldsLock returns true if the process
// belongs to another user and cannot be inspected.
func HoldsLock(pid int, dataDir string) bool {
	lock, err := os.Stat(LockPath(dataDir))
	if err != nil {
		return false
	}
	files := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(files)
	if err != nil {
		return errors.Is(err, fs.ErrPermission)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		open, err := os.Stat(filepath.Join(files, e.Name()))
		return err == nil && os.SameFile(open, lock)
	})
}
