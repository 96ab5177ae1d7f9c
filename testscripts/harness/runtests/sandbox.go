package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/guard"
)

// A sandbox contains the processes and temporary files of one test run. A process can have only one sandbox, because
// the sandbox reaps all children.
type sandbox struct {
	// dir is the TMPDIR of the tests.
	dir string
}

// result is the outcome of a command in a sandbox.
type result struct {
	// failed is set if the command did not exit with code 0.
	failed bool
	// leaked lists the processes that outlived the command.
	leaked []string
}

// exitTimeout is how long processes may outlive the tests before they count as leaked.
var exitTimeout = 20 * time.Second

func newSandbox() (*sandbox, error) {
	// Orphans become children of this process instead of init. See prctl(2).
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a child subreaper: %w", err)
	}
	// The name is short, because the path of a Unix socket is limited to 107 bytes.
	for n := 0; ; n++ {
		dir := filepath.Join(tempRoot(), "test"+strconv.Itoa(n))
		err := os.Mkdir(dir, 0o755)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		// The mode is that of /tmp, because PostgreSQL runs as another user.
		return &sandbox{dir}, os.Chmod(dir, fs.ModeSticky|0o777)
	}
}

// tempRoot returns TMPDIR if it is set. Otherwise it prefers /dev/shm, if that has 8 GB available, because PostgreSQL
// and Raft call fsync thousands of times and no test depends on the latency of fsync.
func tempRoot() string {
	const memory = "/dev/shm"
	var stat unix.Statfs_t
	if os.Getenv("TMPDIR") == "" && unix.Statfs(memory, &stat) == nil &&
		stat.Flags&unix.ST_NOEXEC == 0 && uint64(stat.Bsize)*stat.Bavail >= 8e9 {
		return memory
	}
	return os.TempDir()
}

// run runs a command and passes its standard output to read. When run returns, no descendant of this process
// is left. If ctx is canceled, it kills them all and returns ctx.Err().
func (s *sandbox) run(ctx context.Context, command []string, read func(stdout io.Reader) error) (result, error) {
	// The test processes keep their common programs and locks here. See the documentation of testscripts/harness/cluster.
	shared := filepath.Join(s.dir, "shared")
	if err := errors.Join(os.Mkdir(shared, 0o755), os.Chmod(shared, 0o755)); err != nil { // regardless of the umask
		return result{}, err
	}
	defer os.RemoveAll(shared)
	stdout, w, err := os.Pipe()
	if err != nil {
		return result{}, err
	}
	defer stdout.Close()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "TMPDIR="+s.dir, "RAM_TEST_SHARED="+shared)
	cmd.Stdout, cmd.Stderr = w, os.Stderr
	err = cmd.Start()
	w.Close()
	if err != nil {
		return result{}, err
	}

	exited, drained, readErr := make(chan unix.WaitStatus, 1), make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(drained)
		reap(cmd.Process.Pid, exited)
	}()
	go func() {
		err := read(stdout)
		_, _ = io.Copy(io.Discard, stdout) // after an error, the command must not block
		readErr <- err
	}()

	var r result
	select {
	case <-ctx.Done():
	case status := <-exited:
		r.failed = status.ExitStatus() != 0
		select {
		case <-ctx.Done():
		case <-drained:
		case <-time.After(exitTimeout):
			for _, p := range children() {
				args, _ := p.CmdLine()
				r.leaked = append(r.leaked, fmt.Sprint(p.PID, " ", strings.Join(args, " ")))
			}
		}
	}
	killAll(drained)
	s.release()
	return r, errors.Join(<-readErr, ctx.Err())
}

// reap waits for children until there are none, and sends the status of pid to exited. Orphans must be reaped
// immediately, because PostgreSQL treats a zombie postmaster as running.
func reap(pid int, exited chan<- unix.WaitStatus) {
	for {
		var status unix.WaitStatus
		child, err := unix.Wait4(-1, &status, 0, nil)
		if errors.Is(err, unix.ECHILD) {
			return
		}
		if child == pid {
			exited <- status
			pid = 0 // the number may be reused
		}
	}
}

// killAll kills the children of this process, and the orphans that this creates, until drained is closed.
func killAll(drained <-chan struct{}) {
	for {
		for _, p := range children() {
			_ = unix.Kill(p.PID, unix.SIGKILL)
		}
		select {
		case <-drained:
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// children returns the child processes of this process.
func children() procfs.Procs {
	all, _ := procfs.AllProcs()
	return slices.DeleteFunc(all, func(p procfs.Proc) bool {
		stat, err := p.Stat()
		return err != nil || stat.PPID != os.Getpid()
	})
}

// release frees the kernel resources that killed processes leave behind: PostgreSQL's shared memory, and mounts.
func (s *sandbox) release() {
	_ = filepath.WalkDir(s.dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == "postmaster.pid" {
			_ = guard.KillLeftovers(context.Background(), filepath.Dir(path))
		}
		return nil
	})
	mounts, _ := procfs.GetMounts()
	for _, m := range slices.Backward(mounts) {
		if strings.HasPrefix(m.MountPoint, s.dir+"/") {
			_ = unix.Unmount(m.MountPoint, unix.MNT_DETACH)
		}
	}
}

// empty reports whether the tests have left no files.
func (s *sandbox) empty() bool {
	entries, _ := os.ReadDir(s.dir)
	return len(entries) == 0
}

// remove deletes the temporary directory.
func (s *sandbox) remove() error { return os.RemoveAll(s.dir) }
