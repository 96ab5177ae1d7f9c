package secretfile

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// An empty file would make the next attempt fail, because Create never replaces one.
func TestCreateLeavesNoFileOnAFullDisk(t *testing.T) {
	dir := testenv.Mount(t, "tmpfs", "size=64k")
	testenv.FillDisk(t, dir)
	path := filepath.Join(dir, "key")
	if err := Create(path, "secret"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got the error %v, want ENOSPC", err)
	}
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the incomplete file remains: %v", err)
	}
}
