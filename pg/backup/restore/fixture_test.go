package restore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/sysuser"
)

const testID = "20260102T020000Z-nightly"

const testSegment = 1 << 16

// tempDir is like t.TempDir, but its path is short enough for a Unix socket and accessible to PostgreSQL's user.
func tempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "ramrestore")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// item is a file of a backup, or a directory if its name ends with a slash.
type item struct{ name, content string }

func walSegment(n int) item {
	return item{name: fmt.Sprintf("pg_wal/00000001%016X", n), content: strings.Repeat("w", testSegment)}
}

// sample returns a small backup with a tablespace.
func sample() []item {
	return []item{
		{name: "PG_VERSION", content: "15\n"},
		{name: "base/"},
		{name: "base/5/"},
		{name: "base/5/1259", content: strings.Repeat("page", 1<<16)},
		{name: "empty"},
		{name: "pg_tblspc/16400/PG_15_202209061/5/"},
		{name: "pg_tblspc/16400/PG_15_202209061/5/16401", content: "moved"},
		{name: "pg_tblspc/"},
		{name: "tablespace_map", content: "16400 /srv/elsewhere\n"},
		{name: "base/5/2600", content: "later"},
		{name: "global/"},
		{name: "global/pg_control", content: "control"},
		{name: "pg_wal/archive_status/000000010000000000000001.done"},
		walSegment(1),
		walSegment(2),
	}
}

// sampleWithout returns the sample without one of its files.
func sampleWithout(name string) []item {
	return slices.DeleteFunc(sample(), func(i item) bool { return i.name == name })
}

// store stores a backup in a new repository, and returns the repository's directory too.
func store(t *testing.T, c backup.Config, items []item) (*backup.Repository, backup.Entry, string) {
	t.Helper()
	dir := tempDir(t)
	c.URL = "file://" + dir
	r, err := backup.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	if err := r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	return r, addBackup(t, r, testID, nil, items), dir
}

// addBackup stores a backup with small packs. parent may be nil.
func addBackup(t *testing.T, r *backup.Repository, id string, parent *backup.Entry, items []item) backup.Entry {
	t.Helper()
	w, err := blocks.Begin(t.Context(), r, blocks.Options{ID: id, Parent: parent, PackSize: 16 * blocks.Size})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, i := range items {
		if name, isDir := strings.CutSuffix(i.name, "/"); isDir {
			err = w.AddDir(name)
		} else {
			err = w.AddFile(name, int64(len(i.content)), strings.NewReader(i.content))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Finish(); err != nil {
		t.Fatal(err)
	}
	e, err := w.Publish(backup.Entry{
		Timeline: 1, SegmentSize: testSegment, StartLSN: testSegment + 40, StopLSN: 2*testSegment + 80,
		Tablespaces: []backup.Tablespace{{OID: 16400, Location: filepath.Join(tempDir(t), "original")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// appendToMap adds a line to the map of a backup, as an attacker with write access to the repository could.
func appendToMap(t *testing.T, r *backup.Repository, id, line string) {
	t.Helper()
	object, err := r.Read(t.Context(), backup.MapName(id))
	if err != nil {
		t.Fatal(err)
	}
	defer object.Close()
	text, err := io.ReadAll(object)
	if err != nil {
		t.Fatal(err)
	}
	text = fmt.Appendln(text, line)
	if _, err := r.Write(t.Context(), backup.MapName(id), text, backup.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// objectOf returns the full name of a backup's "map", or of its first "pack" or "index".
func objectOf(t *testing.T, r *backup.Repository, e backup.Entry, kind string) string {
	t.Helper()
	list, err := r.Packs(t.Context(), e)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]backup.Stored{"map": e.Map, "pack": list.Packs[0].Data, "index": list.Packs[0].Index}[kind].Object
}

// userOf returns the user with the given IDs. A negative uid selects the process's own user.
func userOf(uid, gid int) sysuser.User {
	if uid < 0 {
		return sysuser.User{}
	}
	return sysuser.User{Name: strconv.Itoa(uid), UID: uint32(uid), GID: uint32(gid), Other: uid != os.Geteuid()}
}

// options returns options to fetch into a new directory, with the tablespace next to it.
func options(t *testing.T, r *backup.Repository, e backup.Entry) Options {
	t.Helper()
	dir := tempDir(t)
	return Options{
		Repository: r, Entry: e, Dir: filepath.Join(dir, "data"), Logger: zerolog.Nop(),
		Tablespace: func(t backup.Tablespace) string { return filepath.Join(dir, fmt.Sprint(t.OID)) },
	}
}

// tree returns the content of a directory by path: contents of files, and targets of links.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	found := make(map[string]string)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		switch {
		case d.IsDir():
			found[name+"/"] = ""
		case d.Type()&fs.ModeSymlink != 0:
			found[name], err = os.Readlink(path)
		default:
			text, readErr := os.ReadFile(path)
			found[name], err = string(text), readErr
			if len(text) > 100 {
				found[name] = fmt.Sprintf("%d bytes", len(text))
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return found
}

func wantError(t *testing.T, err, target error, substrings ...string) {
	t.Helper()
	if err == nil || target != nil && !errors.Is(err, target) {
		t.Errorf("got %v, want %v", err, target)
		return
	}
	for _, substring := range substrings {
		if !strings.Contains(err.Error(), substring) {
			t.Errorf("%q does not contain %q", err, substring)
		}
	}
}

// wantNoDataDir checks that PostgreSQL would not accept dir as a data directory.
func wantNoDataDir(t *testing.T, dir string) {
	t.Helper()
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			t.Errorf("%s exists", name)
		}
	}
}
