package sysuser_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestWriteFileKeepsThePreviousContentOnAFullDisk(t *testing.T) {
	dir := testenv.Mount(t, "tmpfs", "size=64k")
	path := filepath.Join(dir, "file")
	var user sysuser.User
	if err := user.WriteFile(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	testenv.FillDisk(t, dir)
	if err := user.WriteFile(path, []byte("new")); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got the error %v, want ENOSPC", err)
	}
	if content, err := os.ReadFile(path); string(content) != "old" {
		t.Errorf("got the content %q and the error %v, want the old content", content, err)
	}
	if _, err := os.Lstat(path + sysuser.TempSuffix); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the temporary file remains: %v", err)
	}
}
