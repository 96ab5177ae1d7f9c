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
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/flock"
)

// LockPath returns the file that a ramd keeps locked.
func LockPath(dataDir string) string { return filepath.Join(dataDir, "ramd.lock") }

// LockDataDir locks ramd's data directory for this process until release is called.
func LockDataDir(dataDir string, s Start) (release func(), err error) {
	// The data directory of PostgreSQL is below, and its user must be able to reach it.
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
	b, err := json.Marshal(statedir.Running{PID: os.Getpid(), Address: transport.Address(s.Node.Host, s.Node.Ports.API), Node: s.Node.Name, Cluster: s.Spec.Name, Started: time.Now()})
	if err == nil {
		err = writeInPlace(statedir.RunningPath(dataDir), b)
	}
	if err != nil && !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		lock.Close()
		return nil, fmt.Errorf("write to ramd's data directory: %w", err)
	}
	return func() {
		_ = writeInPlace(statedir.RunningPath(dataDir), nil)
		lock.Close()
	}, nil
}

// runningSize is the size of the file that holds Running, whose rest is spaces.
const runningSize = 1024

// writeInPlace replaces the content of a small file and leaves it its space on the disk, so that ramd can write it again
// when the disk is full.
func writeInPlace(path string, content []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	text := append(content, bytes.Repeat([]byte(" "), max(0, runningSize-len(content)))...)
	_, err = file.WriteAt(text, 0)
	return errors.Join(err, file.Close())
}

// lockTimeout is how long the lock may outlast a ramd that was killed: the dying process holds it,
// and so does a child that was forked just before, until it executes its program.
const lockTimeout = 3 * time.Second

// ErrNotRunning says that no ramd runs on a data directory.
var ErrNotRunning = errors.New("no ramd runs")

// FindRunning returns the ramd that was started last on a data directory, unless it was stopped
// properly. It may have been killed: see HoldsLock.
func FindRunning(dataDir string) (statedir.Running, error) {
	var r statedir.Running
	b, err := os.ReadFile(statedir.RunningPath(dataDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if len(bytes.TrimSpace(b)) > 0 {
		return r, json.Unmarshal(b, &r)
	}
	if flock.Held(LockPath(dataDir)) {
		return r, fmt.Errorf("a ramd runs on %s, but its address is not recorded there because the disk was full or the file was deleted: use ramctrl with --addr; "+
			"to stop ramd, send it SIGTERM", dataDir)
	}
	return r, fmt.Errorf("%w on %s", ErrNotRunning, dataDir)
}

// HoldsLock reports whether a process is the ramd of a data directory, by looking for the lock file
// among its open files. The PID alone is not enough: after a restart of the host it often belongs
// to another program. If the process belongs to another user and cannot be checked, Holds returns
// true.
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
