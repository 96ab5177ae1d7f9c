package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestNoRemovalTouchesARunningServer(t *testing.T) {
	n := pgtest.NewPrimary(t)
	n.MustStart(t)
	pgtest.WantError(t, n.Data.User.RemoveAll(n.DataDir()), sysuser.ErrInUse, n.DataDir())
	n.SQL(t, "CREATE TABLE public.survived AS SELECT 1")
	pgtest.Crash(t, n) // leaves postmaster.pid
	if err := n.Data.User.RemoveAll(n.DataDir()); err != nil {
		t.Errorf("after the server has exited: %v", err)
	}
}

// tree is a temporary directory. Its methods take relative paths.
type tree struct {
	*testing.T
	top string
}

func (t tree) path(name string) string { return filepath.Join(t.top, name) }

func (t tree) must(errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// write creates files that contain the marker of node a.
func (t tree) write(names ...string) {
	for _, name := range names {
		t.must(os.MkdirAll(filepath.Dir(t.path(name)), 0o700),
			os.WriteFile(t.path(name), []byte(`{"cluster":"test","node":"a","generation":1}`), 0o600))
	}
}

func (t tree) has(name string) bool {
	_, err := os.Lstat(t.path(name))
	return err == nil
}

func (t tree) open(dataDir string) *datadir.Dir {
	path, err := datadir.Resolve(t.path(dataDir))
	t.must(err)
	return datadir.New(datadir.Config{
		Cluster: "test", Node: "a", Major: 15, Path: path, StateDir: t.path("old/state"), WALDir: t.path("old/wal"),
	})
}

func TestAMoveRemovesOnlyThePreviousDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		from, to     string
		link, target string
		mount        string
		kept         string
	}{
		"into itself":             {from: "old", to: "old/data", kept: "old/data.ram-dump-1"},
		"deep into itself":        {from: "old/", to: "old/base/15/data"},
		"into its mount point":    {from: "old", to: "old/data", mount: "old", kept: "old/lost+found/file"},
		"off its mount point":     {from: "old", to: "new", mount: "old"},
		"into itself by a link":   {from: "old", to: "link/data", link: "link", target: "old"},
		"below its own link":      {from: "link", to: "link/data", link: "link", target: "old"},
		"through a link in it":    {from: "old", to: "old/link/data", link: "old/link", target: "disk"},
		"around dumps":            {from: "old", to: "old/data", mount: "old", kept: "old/dumps/root.sql"},
		"around a similar name":   {from: "old", to: "new", kept: "old/postgresql.tar"},
		"with a link to itself":   {from: "old", to: "new", link: "old/current", target: "old"},
		"with a link to its data": {from: "old", to: "new", link: "old/tables", target: "old/base"},
		"around wal_dir":          {from: "old", to: "new", kept: "old/wal/file"},
		"around ramd's directory": {from: "old", to: "new", kept: "old/state/file"},
		"around a repository":     {from: "old", to: "new", kept: "old/backups/main/ram.json"},
		"around a stopped server": {from: "old", to: "new", kept: "old/other/global/pg_control"},
		"around a bind mount":     {from: "old", to: "new", mount: "old/disk", kept: "old/disk/file"},
		"around a link's target":  {from: "old", to: "new", link: "old/link", target: "disk", kept: "disk/file"},
		"around a new tablespace": {from: "old", to: "new", link: "new/pg_tblspc/1", target: "old/ts", kept: "old/ts/file"},
		"around the new WAL":      {from: "old", to: "new", link: "new/pg_wal", target: "old/xlog", kept: "old/xlog/file"},
	} {
		t.Run(name, func(t *testing.T) {
			files := tree{t, t.TempDir()}
			if c.mount != "" {
				mount(t, files.path(c.mount), 0)
			}
			if c.link != "" {
				link, target := files.path(c.link), files.path(c.target)
				files.must(os.MkdirAll(target, 0o700), os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(target, link))
			}
			old := []string{"old/ram.json", "old/PG_VERSION", "old/global/pg_control", "old/base/1/1259"}
			kept := []string{c.to + "/base/1/1259"}
			if c.kept != "" {
				kept = append(kept, c.kept)
			}
			files.write(append(old, kept...)...)
			d := files.open(c.to)
			d.Failpoint = func(step string) {
				if !d.Kept.IsPrevious(files.path(c.from)) {
					t.Errorf("after a kill at %q, the removal would not continue", step)
				}
			}
			files.must(d.Kept.RemovePrevious(files.top+"/"+c.from, files.path(c.to)))
			for _, name := range old {
				if files.has(name) {
					t.Errorf("%s remains", name)
				}
			}
			for _, name := range kept {
				if !files.has(name) {
					t.Errorf("%s was removed", name)
				}
			}
		})
	}
}

func TestAnotherNameOfTheDataDirectoryIsNotRemoved(t *testing.T) {
	files := tree{t, t.TempDir()}
	files.write("disk/data/ram.json")
	files.must(os.Symlink("disk", files.path("link")))
	files.must(files.open("disk/data").Kept.RemovePrevious(files.path("link/data")))
	if !files.has("link/data/ram.json") {
		t.Error("the data directory was removed")
	}
}

func TestARepositoryInAReplacedDirectoryIsRetained(t *testing.T) {
	files := tree{t, t.TempDir()}
	files.write("data/PG_VERSION", "data.ram-aside-1/base/1/1259", "data.ram-aside-1/backups/ram.json")
	d := files.open("data")
	files.must(d.RemoveReplaced(t.Context(), datadir.KeepWAL{}))
	kept, err := d.Kept.List()
	if err != nil || len(kept) != 1 || d.HasReplaced() {
		t.Fatalf("got %+v, %v, want one permanent entry", kept, err)
	}
	pgtest.WantError(t, d.Kept.Remove([]string{kept[0].Path}), sysuser.ErrInUse, "backups")
	if name := filepath.Base(kept[0].Path); !files.has(name+"/backups/ram.json") || files.has(name+"/base") {
		t.Errorf("%s should have only the repository", name)
	}
}

func TestANewTablespaceIsNotInTheDirectoryThatItsCloneReplaces(t *testing.T) {
	d := tree{t, t.TempDir()}.open("data")
	if got, want := d.Tablespaces.Locator(2)(d.Path+"/fast"), d.Path+"-fast"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDataRetainedBesideAPreviousDirectoryCanBeCleaned(t *testing.T) {
	files := tree{t, t.TempDir()}
	const own, foreign = "first.ram-removed-1", "first.ram-removed-2"
	files.write("first/ram.json", own+"/ram.json", own+"/base/1/1259", foreign+"/PG_VERSION",
		"second/PG_VERSION", "second/global/pg_control")
	d := files.open("second")
	files.must(d.Kept.RemovePrevious(files.path("first")))
	files.must(d.Kept.Remove([]string{files.path(own), files.path(foreign)}))
	if files.has(own) || !files.has(foreign) {
		t.Errorf("the node's data remains: %t, and the other: %t; want only the other", files.has(own), files.has(foreign))
	}
}
