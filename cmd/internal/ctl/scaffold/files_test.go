package scaffold

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// A later run would take an empty secret for one that it must keep.
func TestNoIncompleteFileRemainsOnAFullDisk(t *testing.T) {
	dir := testenv.Mount(t, "tmpfs", "size=64k")
	testenv.FillDisk(t, dir)
	secret := file{path: secretsDir + "/key", mode: 0o600, content: []byte("secret")}
	if err := secret.create(dir); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got the error %v, want ENOSPC", err)
	}
	if _, err := os.Lstat(filepath.Join(dir, secret.path)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the incomplete file remains: %v", err)
	}
}
