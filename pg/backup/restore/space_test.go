package restore

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/backup"
)

// smallDisk mounts a tmpfs of size bytes and returns its path.
func smallDisk(t *testing.T, size int) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a small file system")
	}
	path := filepath.Join(t.TempDir(), "disk")
	if err := os.Mkdir(path, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", path, "tmpfs", 0, "size="+strconv.Itoa(size)); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Skipf("cannot mount here: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(path, syscall.MNT_DETACH) })
	return path
}

func TestFullDiskIsReportedBeforeAnythingIsWritten(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	o.Dir = filepath.Join(smallDisk(t, 128<<10), "data")
	wantError(t, Fetch(t.Context(), o), ErrNoSpace, "bytes are needed and", "are available", "choose another directory")
	if _, err := os.Lstat(o.Dir); err == nil {
		t.Error("something was created")
	}
}

func TestDiskThatFillsUpDuringTheRestoreIsReported(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	disk := smallDisk(t, 1<<20)
	o.Dir = filepath.Join(disk, "data")
	o.MakeTablespace = func(path string) error { // called after the free space was checked
		ballast := make([]byte, 1<<20-128<<10)
		return errors.Join(os.Mkdir(path, 0o700), os.WriteFile(filepath.Join(disk, "ballast"), ballast, 0o600))
	}
	err := Fetch(t.Context(), o)
	wantError(t, err, ErrNoSpace, "no space left on device")
	if !strings.Contains(err.Error(), filepath.Base(o.Dir)) {
		t.Errorf("%q does not name the directory", err)
	}
	wantNoDataDir(t, o.Dir)
}
