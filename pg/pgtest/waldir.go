package pgtest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
)

// NewWALDir creates a directory in which the node may keep its WAL.
func NewWALDir(t *testing.T, n *Node, name string) string {
	t.Helper()
	dir := filepath.Join(n.Dir, name)
	must(t, n.SystemUser().MakeDir(dir))
	return dir
}

// NewWithoutRecycledWAL returns a stopped primary of whose pg_wal a move omits no file.
func NewWithoutRecycledWAL(t *testing.T) *Node {
	t.Helper()
	n := NewPrimary(t)
	data := Inspect(t, n)
	for name := range WALFiles(t, n) {
		if file, err := pg.ParseWALFile(name); err == nil && file.StartLSN(int64(data.SegmentSize)) > data.Checkpoint {
			must(t, os.Remove(filepath.Join(n.DataDir(), "pg_wal", name)))
		}
	}
	return n
}

// WALFiles returns the digest and the modification time of each file in the node's pg_wal.
func WALFiles(t *testing.T, n *Node) map[string]string {
	t.Helper()
	wal, files := os.DirFS(filepath.Join(n.DataDir(), "pg_wal")), map[string]string{}
	must(t, fs.WalkDir(wal, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, readErr := fs.ReadFile(wal, path)
		info, err := entry.Info()
		must(t, readErr, err)
		files[path] = fmt.Sprintf("%x %s", sha256.Sum256(content), info.ModTime())
		return nil
	}))
	return files
}

// CheckOneWALCopy checks that the WAL is in the wal_dir want, and that the data directory and dirs have no other copy.
func CheckOneWALCopy(t *testing.T, n *Node, want string, dirs ...string) {
	t.Helper()
	link, _ := os.Readlink(filepath.Join(n.DataDir(), "pg_wal"))
	var wantCopies []string
	if link != "" {
		wantCopies = []string{link}
	}
	if want == "" && link != "" || want != "" && filepath.Dir(link) != want {
		t.Errorf("pg_wal links to %q, want the wal_dir %q", link, want)
	}
	copies, _ := filepath.Glob(filepath.Join(n.DataDir(), "pg_wal?*"))
	for _, dir := range dirs {
		found, _ := filepath.Glob(filepath.Join(dir, "*"))
		copies = append(copies, found...)
	}
	if diff := cmp.Diff(wantCopies, copies, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("copies of the WAL (-want +got):\n%s", diff)
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
