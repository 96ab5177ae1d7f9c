package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// needReadableServers skips a test if another user runs PostgreSQL on this host. ram cannot see which tablespaces that
// server uses, and therefore deletes none.
func needReadableServers(t *testing.T) {
	t.Helper()
	if _, err := guard.DataDirs(); os.Geteuid() != 0 && err != nil {
		t.Skip("needs root while another user runs PostgreSQL on this host")
	}
}

// fakeDataDir creates a data directory without running PostgreSQL, with a tablespace at each of the given paths.
func fakeDataDir(t *testing.T, d *datadir.Dir, path string, mark datadir.Marker, tsDirs ...string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(filepath.Join(path, "pg_tblspc"), 0o700))
	must(os.WriteFile(filepath.Join(path, "PG_VERSION"), []byte("15\n"), 0o600))
	mark.Cluster, mark.Node = d.Cluster, d.Node
	must(d.WriteMarker(path, mark))
	for _, tsDir := range tsDirs {
		must(os.MkdirAll(filepath.Join(tsDir, "PG_15_202209061"), 0o700))
		must(os.WriteFile(filepath.Join(tsDir, "PG_15_202209061", "16385"), make([]byte, 8192), 0o600))
		must(os.Symlink(tsDir, filepath.Join(path, "pg_tblspc", filepath.Base(tsDir))))
	}
}

func paths(kept []pg.KeptFiles) (list []string) {
	for _, k := range kept {
		list = append(list, filepath.Base(k.Path))
	}
	return list
}

func TestTablespacesOfAReplacedDirectory(t *testing.T) {
	needReadableServers(t)
	dir := t.TempDir()
	d := datadir.New(datadir.Config{Cluster: "x", Node: "b", Path: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), Major: 15, Logger: zerolog.Nop()})
	filled, created, other := filepath.Join(dir, "filled"), filepath.Join(dir, "fast.ram-b-2"), filepath.Join(dir, "other")
	fakeDataDir(t, d, d.Path, datadir.Marker{Generation: 3})
	fakeDataDir(t, d, d.Path+".ram-aside-1", datadir.Marker{Generation: 2, Tablespaces: []string{filled}}, filled, created, other)
	if err := os.MkdirAll(filepath.Join(filled, "PG_13_202007201"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := d.RemoveReplaced(t.Context(), datadir.KeepWAL{}); err != nil {
		t.Fatal(err)
	}
	left := func() []string {
		found, _ := filepath.Glob(filepath.Join(dir, "*", "PG_*_*"))
		for i := range found {
			found[i], _ = filepath.Rel(dir, found[i])
		}
		return found
	}
	// "filled" is shared with a server of another version, and an unknown server may be using "other".
	if want := []string{"filled/PG_13_202007201", "other/PG_15_202209061"}; !slices.Equal(left(), want) {
		t.Errorf("got %q, want only the files that other servers may use", left())
	}
	kept, err := d.Kept.List()
	if err != nil || !slices.Equal(paths(kept), []string{"other"}) || time.Since(kept[0].At) > time.Minute {
		t.Fatalf("Kept returned %+v, %v; want only the tablespace named other", kept, err)
	}
	if size, err := d.Kept.Size(t.Context(), other); size != 8192 || err != nil {
		t.Errorf("KeptSize returned %s, %v; want 8kB", size, err)
	}
	if err := d.Kept.Remove([]string{other}); err != nil {
		t.Fatal(err)
	}
	if kept, err := d.Kept.List(); len(kept) > 0 || err != nil || len(left()) != 1 {
		t.Errorf("Kept returned %+v, %v, and %q remain; want nothing kept and one directory", kept, err, left())
	}
}

func TestLeftoverTablespaceIsNotListedWhenItsPathIsUsedAgain(t *testing.T) {
	needReadableServers(t)
	manually := func(_ *datadir.Dir, path string) error { return os.RemoveAll(path) }
	for name, test := range map[string]struct {
		free func(d *datadir.Dir, path string) error
		user string // the suffix of the data directory that uses the path next
	}{
		"deleted by ram, and used by any server":   {func(d *datadir.Dir, p string) error { return d.Kept.Remove([]string{p}) }, "-other"},
		"deleted manually, and used by the server": {manually, ""},
		"deleted manually, and used by a clone": {func(d *datadir.Dir, p string) error {
			return errors.Join(manually(d, p), d.Tablespaces.Make(p))
		}, ".ram-new"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			d := datadir.New(datadir.Config{
				Cluster: "x", Node: "b", Path: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), Major: 15,
				Logger: zerolog.Nop(),
			})
			fast := filepath.Join(dir, "fast")
			fakeDataDir(t, d, d.Path, datadir.Marker{Generation: 2})
			fakeDataDir(t, d, d.Path+".ram-aside-1", datadir.Marker{Generation: 1}, fast)
			if err := errors.Join(d.RemoveReplaced(t.Context(), datadir.KeepWAL{}), test.free(d, fast)); err != nil {
				t.Fatal(err)
			}
			fakeDataDir(t, d, d.Path+test.user, datadir.Marker{Generation: 2}, fast)
			if kept, err := d.Kept.List(); len(kept) > 0 || err != nil {
				t.Errorf("Kept returned %+v, %v; want nothing", kept, err)
			}
		})
	}
}

func TestRemoveKeptRemovesOnlyKeptFiles(t *testing.T) {
	needReadableServers(t)
	dir := t.TempDir()
	d := datadir.New(datadir.Config{Cluster: "x", Node: "b", Path: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), Major: 15, Logger: zerolog.Nop()})
	previous, tsDir := d.Path+".ram-removed-20261223T190141Z", filepath.Join(dir, "fast")
	fakeDataDir(t, d, previous, datadir.Marker{Generation: 1, Removed: "2026-12-23T19:01:41Z: it is old"}, tsDir)
	all := []string{previous, d.Path, dir, d.Path + ".ram-aside-1"}
	if err := d.Kept.Remove(all); err == nil {
		t.Error("the only copy could be removed")
	}
	fakeDataDir(t, d, d.Path, datadir.Marker{Generation: 2})
	fakeDataDir(t, d, d.Path+".ram-aside-1", datadir.Marker{Generation: 2})
	kept, err := d.Kept.List()
	if err != nil || !slices.Equal(paths(kept), []string{filepath.Base(previous), "data.ram-aside-1"}) ||
		kept[0].Reason != "it is old" || !kept[1].Temporary {
		t.Errorf("Kept returned %+v, %v; want the retired and the replaced directory", kept, err)
	}
	if err := d.Kept.Remove(all); err != nil {
		t.Fatal(err)
	}
	left, _ := filepath.Glob(filepath.Join(dir, "*"))
	for i := range left {
		left[i] = filepath.Base(left[i])
	}
	if want := []string{"data", "data.ram-aside-1"}; !slices.Equal(left, want) {
		t.Errorf("%q remain, want data and data.ram-aside-1", left)
	}
}
