package testenv

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Mount returns a temporary directory on a new file system of a kind that needs no device, such as tmpfs. It skips the
// test with -short, and without root.
func Mount(t testing.TB, kind, options string) string {
	t.Helper()
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("integration test") // it mounts a file system
	}
	dir := TempDir(t)
	if err := syscall.Mount(kind, dir, kind, 0, options); err != nil {
		t.Skipf("cannot mount a %s here: %v", kind, err) // as in a container; make test-integration then fails
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// FillDisk uses up the space of a small file system from Mount. Empty files can still be created.
func FillDisk(t testing.TB, dir string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 1<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("%s is not full: %v", dir, err)
	}
}
