package pgtest

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// HasGeneration reports whether a directory is a complete data directory of a generation.
func HasGeneration(dir string, generation uint64) bool {
	m, marked, err := datadir.ReadMarker(sysuser.User{}, dir)
	_, versionErr := os.Stat(filepath.Join(dir, "PG_VERSION"))
	return err == nil && marked && m.Generation == generation && versionErr == nil
}

// NoLeftovers checks that the data directory has no leftover siblings, that no password file remains, and that all
// files are private to PostgreSQL's user.
func NoLeftovers(t *testing.T, n *Node) {
	t.Helper()
	beside, _ := filepath.Glob(n.DataDir() + "*")
	secrets, _ := filepath.Glob(filepath.Join(n.SocketDir(), "*password*"))
	if len(beside) != 1 || len(secrets) != 0 {
		t.Errorf("leftover files: %v %v", beside, secrets)
	}
	err := filepath.WalkDir(n.DataDir(), func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a temporary file of the running server
		}
		if err != nil {
			return err
		}
		if uid := info.Sys().(*syscall.Stat_t).Uid; uid != n.Programs.User.UID ||
			info.Mode().Perm()&0o077 != 0 && entry.Type() != fs.ModeSymlink {
			t.Errorf("%s belongs to %d and has mode %s", path, uid, info.Mode())
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// Inspect returns the state of the data directory.
func Inspect(t *testing.T, n *Node) pg.DataDirectory {
	t.Helper()
	d, err := n.Data.Inspect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// Probe returns the state of the server.
func Probe(t *testing.T, n *Node, names ...string) pg.Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	s, err := n.Monitor.Probe(ctx, names)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// WaitFor waits until cond returns true. It fails the test after two minutes.
func WaitFor(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// WaitClosed waits until a channel is closed.
func WaitClosed(t *testing.T, what string, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(2 * time.Minute):
		t.Fatalf("timed out waiting for %s", what)
	}
}

// WantError checks that err is not nil, that it wraps target unless that is nil, and that it contains each substring.
func WantError(t *testing.T, err, target error, substrings ...string) {
	t.Helper()
	if err == nil || target != nil && !errors.Is(err, target) {
		t.Errorf("got %v, want %v", err, target)
		return
	}
	for _, substring := range substrings {
		if !strings.Contains(err.Error(), substring) {
			t.Errorf("%q does not contain %q", err, substring)
		}
	}
}

// Processes counts the processes of the server.
func Processes(t *testing.T, n *Node) int {
	t.Helper()
	found, err := guard.Processes(n.DataDir())
	if err != nil {
		t.Fatal(err)
	}
	return len(found)
}

// Kill sends a signal to a process.
func Kill(t *testing.T, pid int, sig syscall.Signal) {
	t.Helper()
	if pid <= 1 {
		t.Fatalf("no process to signal: %d", pid)
	}
	if err := syscall.Kill(pid, sig); err != nil {
		t.Fatal(err)
	}
}

// OrdinaryProcess starts a process of PostgreSQL's user that is not PostgreSQL.
func OrdinaryProcess(t *testing.T, n *Node) int {
	t.Helper()
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: n.Programs.User.Credential()}
	testenv.Start(t, cmd)
	return cmd.Process.Pid
}
