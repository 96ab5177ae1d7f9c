package cluster

import (
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// dirPrefix begins the names of all directories that this package makes. It is
// short, for the paths of sockets are.
const dirPrefix = "ramt-"

// MakeDir makes a directory with a name that begins with a prefix. It is locked until release
// is called or this process ends, and PostgreSQL's user can pass through it.
func MakeDir(prefix string) (dir string, release func(), err error) {
	if dir, err = os.MkdirTemp("", prefix); err != nil {
		return "", nil, err
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		return "", nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return "", nil, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		lock.Close()
		return "", nil, err
	}
	return dir, func() { lock.Close() }, nil
}

// ClearLeftovers calls end with the directories that test runs which were killed have left: those
// of MakeDir with a prefix, without the ones that are kept.
func ClearLeftovers(prefix string, end func(dir string)) {
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), prefix+"*"))
	for _, dir := range dirs {
		lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR, 0)
		if err != nil {
			continue // somebody else's, or just being made
		}
		_, err = os.Stat(filepath.Join(dir, keptFile))
		if err != nil && unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			end(dir)
		}
		lock.Close()
	}
}

// keptFile marks directories that are kept for somebody to look at.
const keptFile = "kept"

// Keep preserves the logs and specs in a directory of MakeDir, and removes the other files unless
// RAM_TEST_KEEP is set.
func Keep(dir string) {
	if os.Getenv("RAM_TEST_KEEP") == "" {
		UnmountBelow(dir)
		prune(dir)
	}
	_ = os.WriteFile(filepath.Join(dir, keptFile), nil, 0o644)
}

// prune removes everything from dir but logs and specs, and dir itself if it has none.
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

// Tail is the last lines of a file.
func Tail(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "(" + err.Error() + ")\n"
	}
	all := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-n):], "\n") + "\n"
}
