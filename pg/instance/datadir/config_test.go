package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestConfigurationFiles(t *testing.T) {
	n := pgtest.NewPrimary(t)
	f := pgtest.Files("work_mem = '5MB'")
	f.Auto, f.Standby = "# edited manually\nport = 1\n", true
	if err := n.Data.Conf.Write(f); err != nil {
		t.Fatal(err)
	}
	read := func() pg.ConfigFiles {
		t.Helper()
		got, err := n.Data.Conf.Read()
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	if got := read(); got != f {
		t.Errorf("ReadConfig returned %+v, want the files that were written", got)
	}
	pgtest.NoLeftovers(t, n)
	path := filepath.Join(n.DataDir(), datadir.ManagedConf)
	stat := func() os.FileInfo {
		t.Helper()
		info, err := os.Lstat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info
	}

	t.Run("a correct file is not rewritten", func(t *testing.T) {
		before := stat()
		if err := n.Data.Conf.Write(f); err != nil {
			t.Fatal(err)
		}
		if !os.SameFile(before, stat()) {
			t.Error("the file was rewritten")
		}
	})
	t.Run("a wrong mode is corrected", func(t *testing.T) {
		if err := os.Chmod(path, 0o644); err != nil {
			t.Fatal(err)
		}
		if err := n.Data.Conf.Write(f); err != nil {
			t.Fatal(err)
		}
		if stat().Mode().Perm() != 0o600 {
			t.Errorf("mode is %s, want 0600", stat().Mode())
		}
	})
	t.Run("a link is replaced and not followed", func(t *testing.T) {
		victim := filepath.Join(n.Dir, "victim")
		if err := os.WriteFile(victim, []byte("precious"), 0o644); err != nil {
			t.Fatal(err)
		}
		for _, link := range []string{path, path + sysuser.TempSuffix} {
			os.Remove(link)
			if err := os.Symlink(victim, link); err != nil {
				t.Fatal(err)
			}
		}
		if got := read().Managed; got != "" {
			t.Errorf("read through the link: %q", got)
		}
		if err := n.Data.Conf.Write(f); err != nil {
			t.Fatal(err)
		}
		text, _ := os.ReadFile(victim)
		if got := read(); got != f || string(text) != "precious" {
			t.Errorf("the link's target contains %q and ReadConfig returned %+v; want an unchanged target and the written files", text, got)
		}
	})
	t.Run("standby.signal is removed", func(t *testing.T) {
		f.Standby = false
		if err := n.Data.Conf.Write(f); err != nil {
			t.Fatal(err)
		}
		if read().Standby {
			t.Error("standby.signal exists")
		}
	})
	t.Run("missing files read as empty", func(t *testing.T) {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if got := read(); got.Managed != "" || got.Main == "" {
			t.Errorf("ReadConfig returned %+v, want an empty Managed and a non-empty Main", got)
		}
	})
}
