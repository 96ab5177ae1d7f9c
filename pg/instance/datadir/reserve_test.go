package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
)

func TestReserveAllocateAndFree(t *testing.T) {
	parent := t.TempDir()
	data, link := filepath.Join(parent, "data"), filepath.Join(parent, "link")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(data, link); err != nil {
		t.Fatal(err)
	}
	r, taken := datadir.ReserveOf(sysuser.User{}, link)
	if want := data + ".ram-reserve"; r.Path != want || taken != 0 {
		t.Fatalf("%s with %s, want %s with nothing", r.Path, taken, want)
	}
	if err := r.Allocate(int64(pg.MB)); err != nil {
		t.Skip(err) // not every file system supports fallocate
	}
	if _, taken = datadir.ReserveOf(sysuser.User{}, data); taken < pg.MB {
		t.Errorf("the reserve takes %s, want 1MB", taken)
	}
	for range 2 {
		if err := r.Free(); err != nil {
			t.Error(err)
		}
	}
	if _, taken = datadir.ReserveOf(sysuser.User{}, data); taken != 0 {
		t.Errorf("the reserve takes %s after Free, want nothing", taken)
	}
	if r, _ := datadir.ReserveOf(sysuser.User{}, "/proc"); r.Path != "" {
		t.Errorf("a mount point has the reserve %s on another file system", r.Path)
	}
}
