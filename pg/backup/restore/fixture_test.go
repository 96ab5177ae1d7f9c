package restore

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/sysuser"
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

// item is one entry of an archive. A name that ends with a slash is a directory.
type item struct {
	name    string
	content string
	kind    byte // type in the archive; zero means a file or a directory
	link    string
	// unlisted omits the item from the manifest. listed, if set, is the content that the manifest describes instead of
	// the real one.
	unlisted bool
	listed   string
}

func (i item) header() *tar.Header {
	h := &tar.Header{Name: i.name, Typeflag: i.kind, Linkname: i.link, Mode: 0o600, Size: int64(len(i.content))}
	if h.Typeflag == 0 {
		h.Typeflag = tar.TypeReg
		if strings.HasSuffix(i.name, "/") {
			h.Typeflag = tar.TypeDir
		}
	}
	return h
}

// part is one archive of a backup.
type part struct {
	tablespace uint32
	items      []item
}

// walSegment returns a WAL segment. Manifests do not list those.
func walSegment(n int) item {
	return item{name: fmt.Sprintf("pg_wal/00000001%016X", n), content: strings.Repeat("w", testSegment), unlisted: true}
}

// sample returns a small backup with a tablespace.
func sample() []part {
	return []part{
		{0, []item{{name: "PG_VERSION", content: "15\n"}, {name: "base/"}, {name: "base/5/"}, {name: "base/5/1259", content: strings.Repeat("page", 1<<16)}, {name: "empty", content: ""}}},
		{16400, []item{{name: "PG_15_202209061/5/"}, {name: "PG_15_202209061/5/16401", content: "moved"}}},
		{0, []item{
			{name: "pg_tblspc/"},
			{name: "pg_tblspc/16400", kind: tar.TypeSymlink, link: "/srv/elsewhere"},
			{name: "tablespace_map", content: "16400 /srv/elsewhere\n"},
			{name: "base/5/2600", content: "later"},
			{name: "global/"},
			{name: "global/pg_control", content: "control"},
			{name: "pg_wal/archive_status/000000010000000000000001.done"},
			walSegment(1), walSegment(2),
		}},
	}
}

// store stores a backup in a new repository, and returns the repository's directory too.
func store(t *testing.T, c backup.Config, parts []part) (*backup.Repository, backup.Entry, string) {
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
	e := backup.Entry{
		ID: testID, Timeline: 1, SegmentSize: testSegment, StartLSN: testSegment + 40, StopLSN: 2*testSegment + 80,
		Tablespaces: []backup.Tablespace{{OID: 16400, Location: filepath.Join(tempDir(t), "original")}},
	}
	for n, p := range parts {
		var text bytes.Buffer
		archive := tar.NewWriter(&text)
		files := 0
		for _, i := range p.items {
			h := i.header()
			if err := archive.WriteHeader(h); err != nil {
				t.Fatal(err)
			}
			if _, err := archive.Write([]byte(i.content)); err != nil {
				t.Fatal(err)
			}
			if h.Typeflag == tar.TypeReg {
				files++
			}
		}
		if err := archive.Close(); err != nil {
			t.Fatal(err)
		}
		e.Parts = append(e.Parts, backup.Part{Stored: put(t, r, backup.PartName(testID, n+1), text.Bytes()), Tablespace: p.tablespace, Files: files})
		e.Size += int64(text.Len())
	}
	e.Manifest = put(t, r, backup.ManifestName(testID), manifestOf(parts))
	return r, e, dir
}

func put(t *testing.T, r *backup.Repository, name string, text []byte) backup.Stored {
	t.Helper()
	stored, err := r.Write(t.Context(), name, text, backup.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

// manifestOf returns the manifest that PostgreSQL would write.
func manifestOf(parts []part) []byte {
	var text bytes.Buffer
	text.WriteString("{ \"PostgreSQL-Backup-Manifest-Version\": 1,\n\"Files\": [\n")
	first := true
	for _, p := range parts {
		for _, i := range p.items {
			if i.unlisted || i.header().Typeflag != tar.TypeReg {
				continue
			}
			content := i.content
			if i.listed != "" {
				content = i.listed
			}
			name := i.name
			if p.tablespace != 0 {
				name = fmt.Sprintf("pg_tblspc/%d/%s", p.tablespace, name)
			}
			if !first {
				text.WriteString(",\n")
			}
			first = false
			sum := binary.LittleEndian.AppendUint32(nil, crc32.Checksum([]byte(content), castagnoli))
			fmt.Fprintf(&text, `{ "Path": %q, "Size": %d, "Last-Modified": "2026-01-02 02:00:00 GMT", "Checksum-Algorithm": "CRC32C", "Checksum": "%x" }`,
				name, len(content), sum)
		}
	}
	text.WriteString("\n],\n\"WAL-Ranges\": [\n{ \"Timeline\": 1, \"Start-LSN\": \"0/10028\", \"End-LSN\": \"0/20050\" }\n],\n")
	return fmt.Appendf(text.Bytes(), "\"Manifest-Checksum\": \"%x\"}\n", sha256.Sum256(text.Bytes()))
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
