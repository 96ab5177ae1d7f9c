package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// ramd may have been killed while it wrote the marker, or between removing the marker and removing the directory.
func TestUnmarkedBuildDirectoryIsRemoved(t *testing.T) {
	n := pgtest.New(t, "a")
	for file, removed := range map[string]bool{"": true, datadir.MarkerFile + sysuser.TempSuffix: true, "unrelated": false} {
		if err := os.MkdirAll(n.BuildDir(), 0o700); err != nil {
			t.Fatal(err)
		}
		if file != "" {
			if err := os.WriteFile(filepath.Join(n.BuildDir(), file), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		pgtest.Inspect(t, n)
		if _, err := os.Lstat(n.BuildDir()); errors.Is(err, os.ErrNotExist) != removed {
			t.Errorf("with file %q: Lstat returned %v; want the directory removed unless it has an unrelated file", file, err)
		}
		if err := os.RemoveAll(n.BuildDir()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestInit(t *testing.T) {
	n := pgtest.New(t, "a")
	if got := pgtest.Inspect(t, n).State; got != pg.DirAbsent {
		t.Errorf("before Init the directory is %s, want absent", got)
	}
	options := datadir.InitOptions{Generation: 7, Files: pgtest.Files()}
	if err := n.Init(t.Context(), options); err != nil {
		t.Fatal(err)
	}
	created := pgtest.Inspect(t, n)
	want := pg.DataDirectory{
		State: pg.DirCluster, Version: n.Config.Major, Timeline: 1, SegmentSize: 4 * pg.MB, ControlState: "shut down", Generation: 7,
	}
	want.StandbyMinimum = pg.StandbyMinimum{MaxConnections: 100, MaxLocksPerTransaction: 64, MaxWALSenders: 10, MaxWorkerProcesses: 8} // initdb's defaults
	if diff := cmp.Diff(want, created, cmpopts.IgnoreFields(pg.DataDirectory{}, "SystemID", "Checkpoint")); diff != "" {
		t.Error(diff)
	}
	if created.SystemID == 0 || created.Checkpoint == 0 {
		t.Errorf("system identifier %s, checkpoint %s", created.SystemID, created.Checkpoint)
	}
	if got, err := n.Data.Conf.Read(); err != nil || got != options.Files {
		t.Errorf("configuration: %v: %s", err, cmp.Diff(options.Files, got))
	}
	pgtest.NoLeftovers(t, n)

	t.Run("the server starts, accepts the password and has checksums", func(t *testing.T) {
		n.MustStart(t)
		for name, want := range map[string]string{"data_checksums": "on", "server_encoding": "UTF8"} {
			if got := n.SQL(t, "SHOW "+name); got != want {
				t.Errorf("%s is %s", name, got)
			}
		}
		n.MustStop(t)
	})
	t.Run("repeating the call changes nothing", func(t *testing.T) {
		if err := n.Init(t.Context(), options); err != nil {
			t.Error(err)
		}
		if got := pgtest.Inspect(t, n).SystemID; got != created.SystemID {
			t.Error("another cluster was created")
		}
	})
	t.Run("a second initialization is rejected", func(t *testing.T) {
		pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{Generation: 8}), datadir.ErrExists, "move it away")
	})
}

func TestInitReportsInitdbError(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.New(t, "a")
	pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{Locale: "xx_XX"}), nil, "initdb: exit status 1", "invalid locale name")
	if got := pgtest.Inspect(t, n).State; got != pg.DirAbsent {
		t.Errorf("after the failure the directory is %s, want absent", got)
	}
	if err := n.Init(t.Context(), datadir.InitOptions{Locale: "C", Files: pgtest.Files()}); err != nil {
		t.Errorf("the next attempt: %v", err)
	}
	pgtest.NoLeftovers(t, n)
}

func TestForeignDirectoryIsNeverTouched(t *testing.T) {
	for name, fill := range map[string]func(path string) error{
		"a directory with files": func(path string) error {
			return os.MkdirAll(filepath.Join(path, "photos"), 0o755)
		},
		"a file": func(path string) error { return os.WriteFile(path, []byte("x"), 0o644) },
	} {
		t.Run(name, func(t *testing.T) {
			n := pgtest.New(t, "a")
			if err := fill(n.DataDir()); err != nil {
				t.Fatal(err)
			}
			if got := pgtest.Inspect(t, n).State; got != pg.DirForeign {
				t.Errorf("the directory is %s, want foreign", got)
			}
			pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{}), datadir.ErrForeign, "move it away")
			pgtest.WantError(t, n.Clone(t.Context(), standby.CloneOptions{}), datadir.ErrForeign, "move it away")
			pgtest.WantError(t, n.Process.Start(t.Context(), instance.StartOptions{}), datadir.ErrForeign)
			if got := pgtest.Inspect(t, n).State; got != pg.DirForeign {
				t.Errorf("afterwards the directory is %s", got)
			}
		})
	}
}

func TestForeignBuildDirectoryIsNotRemoved(t *testing.T) {
	n := pgtest.New(t, "a")
	precious := filepath.Join(n.BuildDir(), "precious")
	if err := os.MkdirAll(precious, 0o755); err != nil {
		t.Fatal(err)
	}
	pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{}), nil, "already exists and was not created for node", "move it away")
	if _, err := os.Stat(precious); err != nil {
		t.Error(err)
	}
}

func TestUnusableDataDirectoryPaths(t *testing.T) {
	t.Run("mount point", func(t *testing.T) {
		n := pgtest.New(t, "a")
		mount(t, n.DataDir(), 0)
		pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{}), datadir.ErrNotReplaceable, "is a mount point",
			filepath.Join(n.DataDir(), "data"))
	})
	t.Run("parent that cannot be written", func(t *testing.T) {
		parent := ""
		n := pgtest.New(t, "a", func(c *instance.Config) {
			parent = filepath.Join(filepath.Dir(c.DataDir), "parent")
			c.DataDir = filepath.Join(parent, "data")
		})
		mount(t, parent, syscall.MS_RDONLY)
		pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{}), datadir.ErrNotReplaceable, "is not writable", "change data_dir")
	})
	t.Run("behind a directory that PostgreSQL's user cannot enter", func(t *testing.T) {
		n := pgtest.New(t, "a", func(c *instance.Config) { c.DataDir = filepath.Join(filepath.Dir(c.DataDir), "closed", "data") })
		if !n.Programs.User.Other {
			t.Skip("ramd and PostgreSQL are the same user")
		}
		if err := os.Mkdir(filepath.Dir(n.DataDir()), 0o700); err != nil {
			t.Fatal(err)
		}
		pgtest.WantError(t, n.Init(t.Context(), datadir.InitOptions{}), nil, "cannot enter", "chmod o+x")
	})
}

// mount makes path a mount point. It needs root.
func mount(t *testing.T, path string, flags uintptr) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can mount")
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount(path, path, "", syscall.MS_BIND, ""); err != nil {
		t.Skipf("cannot mount here: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(path, syscall.MNT_DETACH) })
	if flags != 0 {
		if err := syscall.Mount("", path, "", syscall.MS_BIND|syscall.MS_REMOUNT|flags, ""); err != nil {
			t.Skipf("cannot mount here: %v", err)
		}
	}
}

// On Debian, the parent of the data directory belongs to PostgreSQL's user.
func TestInitDoesNotFollowUntrustedSymlinkAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	rootOwned, target := "", ""
	n := pgtest.New(t, "a", func(c *instance.Config) {
		user, err := sysuser.LookUp(c.User)
		dir := filepath.Dir(c.DataDir)
		rootOwned = filepath.Join(dir, "system")
		target = filepath.Join(rootOwned, "ssh.service.d")
		c.DataDir = filepath.Join(dir, "postgresql", "main")
		if err := errors.Join(err, os.Mkdir(rootOwned, 0o755), os.Mkdir(target, 0o755),
			user.MakeDir(filepath.Dir(c.DataDir)), user.Symlink(target, c.DataDir)); err != nil {
			t.Fatal(err)
		}
	})
	err := n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files()})
	entries, readErr := os.ReadDir(rootOwned)
	if err == nil || readErr != nil || len(entries) != 1 || n.Programs.User.Owns(target) {
		t.Errorf("%v; root's directory has %v", err, entries)
	}
}
