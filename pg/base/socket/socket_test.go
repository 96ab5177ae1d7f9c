package socket_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/sysuser"
)

func TestListen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	first, err := socket.Listen(path, sysuser.User{})
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v (%v), want mode 0600", info.Mode(), err)
	}
	if _, err := socket.Listen(path, sysuser.User{}); !errors.Is(err, socket.ErrInUse) || !strings.Contains(err.Error(), path) {
		t.Errorf("a second listener got %v, want ErrInUse with the path", err)
	}
	first.SetUnlinkOnClose(false) // as if its process had been killed
	first.Close()
	second, err := socket.Listen(path, sysuser.User{})
	if err != nil {
		t.Fatalf("a stale socket is not replaced: %v", err)
	}
	second.Close()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket remains after Close: %v", err)
	}
}

func TestListenKeepsNonSocketFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	if err := os.WriteFile(path, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := socket.Listen(path, sysuser.User{}); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Errorf("got %v, want an error for a file that is not a socket", err)
	}
	if text, err := os.ReadFile(path); string(text) != "mine" {
		t.Errorf("the file contains %q (%v), want it unchanged", text, err)
	}
}
