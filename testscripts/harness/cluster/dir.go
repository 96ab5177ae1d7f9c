package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// dirPrefix is the name prefix of this package's directories. It is short because Unix socket paths are limited in
// length.
const dirPrefix = "ramt-"

// MakeDir creates a temporary directory with the given name prefix that the PostgreSQL user can traverse. It stays
// locked until release is called or the process exits. It returns an error if the directory cannot be created or
// locked.
func MakeDir(prefix string) (dir string, release func(), err error) {
	if dir, err = os.MkdirTemp("", prefix); err != nil {
		return "", nil, err
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		return "", nil, err
	}
	// The file gets its name once it is locked. Otherwise ClearLeftovers in another process could lock it first.
	lock, err := lockFile(filepath.Join(dir, "lock.new"), unix.LOCK_EX)
	if err != nil {
		return "", nil, err
	}
	if err := os.Rename(lock.Name(), filepath.Join(dir, "lock")); err != nil {
		lock.Close()
		return "", nil, err
	}
	return dir, func() { lock.Close() }, nil
}

// lockFile opens or creates a file, and locks it with an operation of flock(2). Closing the file releases the lock.
// Unlike flock.Lock, it waits in the kernel, which queues the waiters.
func lockFile(path string, operation int) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(file.Fd()), operation)
	}
	if err != nil {
		file.Close()
		return nil, &os.PathError{Op: "flock", Path: path, Err: err}
	}
	return file, nil
}

// ClearLeftovers calls remove for each directory that MakeDir created with the given prefix in a test run that was
// killed. Directories marked by Keep are skipped.
func ClearLeftovers(prefix string, remove func(dir string)) {
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), prefix+"*"))
	for _, dir := range dirs {
		lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR, 0)
		if err != nil {
			continue // not created by MakeDir, or still being created
		}
		if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			if _, err := os.Stat(filepath.Join(dir, keptFile)); err != nil {
				remove(dir)
			}
		}
		lock.Close()
	}
}

// keptFile marks a directory that is kept for inspection.
const keptFile = "kept"

// Keep preserves the logs and specs in a directory created by MakeDir, and removes the other files unless RAM_TEST_KEEP
// is set.
func Keep(dir string) {
	if os.Getenv("RAM_TEST_KEEP") == "" {
		UnmountBelow(dir)
		prune(dir)
	}
	_ = os.WriteFile(filepath.Join(dir, keptFile), nil, 0o644)
}

// prune removes everything but logs and specs from dir. It also removes dir if nothing remains.
func prune(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case e.IsDir():
			prune(path)
		case filepath.Ext(path) != ".log" && filepath.Ext(path) != ".hcl":
			_ = os.Remove(path)
		}
	}
	_ = os.Remove(dir) // fails unless it is empty
}

// Tail returns the last n lines of a file, or the text of the read error.
func Tail(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "(" + err.Error() + ")\n"
	}
	all := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-n):], "\n") + "\n"
}

// WriteFile writes a file that all users can read, and creates its parent directories. It fails the test on error.
func WriteFile(t testing.TB, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
