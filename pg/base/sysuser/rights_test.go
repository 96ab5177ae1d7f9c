package sysuser_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// nobody is an unprivileged user, like PostgreSQL's.
func nobody(t *testing.T) sysuser.User {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can change the user")
	}
	u, err := sysuser.LookUp("nobody")
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// openTempDir returns a world-searchable directory owned by root.
func openTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "ram-sysuser")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// tree lists everything below a directory with owner and mode.
func tree(t *testing.T, dir string) string {
	t.Helper()
	var lines []string
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		lines = append(lines, fmt.Sprint(path, info.Mode(), info.Sys().(*syscall.Stat_t).Uid))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(lines, "\n")
}

func must(t *testing.T, problems ...error) {
	t.Helper()
	if err := errors.Join(problems...); err != nil {
		t.Fatal(err)
	}
}

func TestRootDoesNotFollowUserSymlinks(t *testing.T) {
	u, dir := nobody(t), openTempDir(t)
	roots, users := filepath.Join(dir, "roots"), filepath.Join(dir, "users")
	must(t, os.Mkdir(roots, 0o700), os.Mkdir(filepath.Join(roots, "empty"), 0o700), os.WriteFile(filepath.Join(roots, "secret"), []byte("root's"), 0o600))
	must(t, u.MakeDir(users), u.MakeDir(filepath.Join(users, "own")), u.WriteFile(filepath.Join(users, "file"), []byte("the user's")))
	must(t, u.Symlink(roots, filepath.Join(users, "link")), u.Symlink(filepath.Join(roots, "secret"), filepath.Join(users, "to-secret")))
	at := func(name string) string { return filepath.Join(users, name) }
	before := tree(t, roots)
	operations := map[string]func() error{
		"remove":             func() error { return u.Remove(at("link/secret")) },
		"remove all":         func() error { return u.RemoveAll(at("link/empty")) },
		"remove own dir":     func() error { return u.RemoveOwnDir(at("link/empty")) },
		"write":              func() error { return u.WriteFile(at("link/secret"), nil) },
		"open":               func() error { _, err := u.OpenOrCreate(at("to-secret")); return err },
		"make a flag":        func() error { return u.CreateFlag(at("link/flag")) },
		"make a dir":         func() error { return u.MakeDir(at("link/dir")) },
		"take over a dir":    func() error { return u.MakeDir(at("link/empty")) },
		"make parents":       func() error { return u.MakeParents(at("link/a/b/c")) },
		"link":               func() error { return u.Symlink("/", at("link/link")) },
		"chmod":              func() error { return u.Chmod(at("link"), 0o777) },
		"move out":           func() error { return u.Rename(at("link/secret"), at("mine")) },
		"move in":            func() error { return u.Rename(at("file"), at("link/file")) },
		"move to root's dir": func() error { return u.Rename(at("link/secret"), filepath.Join(dir, "mine")) },
		"copy":               func() error { return u.CopyFile(at("link/secret"), at("copy")) },
		"copy a link":        func() error { return u.Copy(at("link/secret"), at("copy")) },
		"copy to a link":     func() error { return u.Copy(at("file"), at("link/file")) },
		"list":               func() error { _, err := u.ReadDir(at("link")); return err },
		"read": func() error {
			text, exists, err := u.ReadFile(at("link/secret"))
			return fmt.Errorf("%q, %t, %w", text, exists, err)
		},
	}
	for name, operation := range operations {
		if err := operation(); !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.ELOOP) {
			t.Errorf("%s: got %v, want a permission error or ELOOP", name, err)
		}
	}
	if diff := cmp.Diff(before, tree(t, roots)); diff != "" {
		t.Errorf("root's directory has changed (-before +after):\n%s", diff)
	}
	if _, exists, err := u.ReadFile(at("to-secret")); exists || err != nil {
		t.Error("a link to a file was read", err)
	}
	// A path from the database may point directly into a directory owned by root.
	if err := u.WithoutRoot().MakeDir(filepath.Join(dir, "tablespace")); !errors.Is(err, fs.ErrPermission) {
		t.Error("root created a directory at a path that PostgreSQL's user chose:", err)
	}
}

func TestCanRedirect(t *testing.T) {
	u, dir := nobody(t), openTempDir(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	must(t, u.MakeDir(at("users")), u.MakeDir(at("users/data")), os.Mkdir(at("roots"), 0o755), u.MakeDir(at("roots/data")))
	must(t, u.Symlink(at("roots/data"), at("users/link")), os.Symlink(at("users/link"), at("twice")), os.Symlink(at("roots"), at("short")), os.Symlink("users/data", at("end")))
	for name, want := range map[string]bool{
		"users": false, "users/data": true, "users/link": true, "users/new": true, "twice": true, "end": true,
		"roots/data": false, "roots/new/data": false, "short/data": false, "../new": true,
	} {
		if u.CanRedirect(at(name)) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
}

func TestRootPrivilegesAreUsedInDirectoriesOfRoot(t *testing.T) {
	u, dir := nobody(t), openTempDir(t)
	build, data := filepath.Join(dir, "new"), filepath.Join(dir, "data")
	must(t, u.MakeDir(build), u.MakeDir(filepath.Join(build, "data")), u.Rename(filepath.Join(build, "data"), data), u.MakeParents(filepath.Join(dir, "a", "b", "c")))
	if !u.Owns(data) || u.Owns(filepath.Join(dir, "a")) {
		t.Error("wrong owner")
	}
	must(t, u.RemoveOwnDir(data), u.RemoveAll(build))
	// An earlier ramd has created files as root in the user's directory.
	run := filepath.Join(dir, "run")
	must(t, u.MakeDir(run), os.Mkdir(filepath.Join(run, "flags"), 0o755), os.WriteFile(filepath.Join(run, "flags", "1"), nil, 0o644))
	must(t, u.RemoveAll(filepath.Join(run, "flags")), u.MakeDir(filepath.Join(run, "flags")))
	if !u.Owns(filepath.Join(run, "flags")) {
		t.Error("the directory is still owned by root")
	}
}

func TestOtherThreadsStayRoot(t *testing.T) {
	u, dir := nobody(t), openTempDir(t)
	secret := filepath.Join(dir, "secret")
	must(t, os.WriteFile(secret, nil, 0o600))
	read := func() error {
		_, err := os.ReadFile(secret)
		return err
	}
	var running sync.WaitGroup
	for range 8 {
		running.Go(func() {
			for range 200 {
				inside := u.Do(func() error {
					// A nested call for the same user is allowed.
					return errors.Join(u.Do(func() error { return nil }), read())
				})
				if !errors.Is(inside, fs.ErrPermission) {
					t.Error("the user may read root's file:", inside)
				}
				if err := read(); err != nil {
					t.Error("root cannot read the file:", err)
				}
			}
		})
	}
	running.Wait()
	if dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); dumpable != 1 || err != nil {
		t.Error("the process is no longer readable through /proc", dumpable, err)
	}
}

func TestAsPeerSetsThePeerCredentials(t *testing.T) {
	as := nobody(t)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(openTempDir(t), "socket"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := os.Chmod(listener.Addr().String(), 0o777); err != nil {
		t.Fatal(err)
	}
	seen := func(dial func(func() error) error) uint32 {
		t.Helper()
		var client net.Conn
		if err := dial(func() (err error) { client, err = net.Dial("unix", listener.Addr().String()); return err }); err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		server, err := listener.AcceptUnix()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		raw, err := server.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		var peer *unix.Ucred
		if controlErr := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); err != nil || controlErr != nil {
			t.Fatal(err, controlErr)
		}
		return peer.Uid
	}
	if uid := seen(as.AsPeer); uid != as.UID {
		t.Errorf("the server sees user %d, not %d", uid, as.UID)
	}
	if uid := seen(func(fn func() error) error { return fn() }); uid != 0 {
		t.Errorf("the server sees user %d afterwards", uid)
	}
	if os.Geteuid() != 0 {
		t.Error("root has lost its privileges")
	}
}
