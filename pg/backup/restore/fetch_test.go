package restore

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

func TestFetchRestoresAllFiles(t *testing.T) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(tempDir(t), "key")
	if err := os.WriteFile(key, []byte(identity.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]backup.Config{
		"zstd": {}, "lz4": {Compression: "lz4"}, "none": {Compression: "none"}, "gzip, encrypted": {Compression: "gzip", KeyFile: key},
	} {
		t.Run(name, func(t *testing.T) {
			r, e, _ := store(t, c, sample())
			o := options(t, r, e)
			var last, total pg.Bytes
			o.Progress = func(d, all pg.Bytes) { last, total = d, all }
			if err := Fetch(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			elsewhere := o.Tablespace(e.Tablespaces[0])
			want := map[string]string{
				"./": "", "PG_VERSION": "15\n", "base/": "", "base/5/": "", "base/5/1259": "262144 bytes", "base/5/2600": "later", "empty": "",
				"global/": "", "global/pg_control": "control", "pg_tblspc/": "", "pg_tblspc/16400": elsewhere,
				"pg_wal/": "", "pg_wal/archive_status/": "", "pg_wal/archive_status/000000010000000000000001.done": "",
				"pg_wal/000000010000000000000001": "65536 bytes", "pg_wal/000000010000000000000002": "65536 bytes",
			}
			if diff := cmp.Diff(want, tree(t, o.Dir)); diff != "" {
				t.Error(diff)
			}
			want = map[string]string{"./": "", "PG_15_202209061/": "", "PG_15_202209061/5/": "", "PG_15_202209061/5/16401": "moved"}
			if diff := cmp.Diff(want, tree(t, elsewhere)); diff != "" {
				t.Error(diff)
			}
			if last != total || total != pg.Bytes(e.Size) {
				t.Errorf("progress ended with %d of %d, want %d", last, total, e.Size)
			}
			if err := CheckStored(t.Context(), r, e, nil); err != nil {
				t.Error(err)
			}
			wantError(t, Fetch(t.Context(), o), nil, "is not empty")
		})
	}
}

func TestFilesAreReadableByTheirOwnerOnly(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	uid, gid := os.Geteuid(), os.Getegid()
	if os.Geteuid() == 0 {
		uid, gid = 4711, 4712
		o.User = userOf(uid, gid)
		if err := os.Chown(filepath.Dir(o.Dir), uid, gid); err != nil {
			t.Fatal(err)
		}
	}
	if err := Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{o.Dir, o.Tablespace(e.Tablespaces[0])} {
		err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}
			want := fs.FileMode(0o600)
			if info.IsDir() {
				want = 0o700
			}
			stat := info.Sys().(*syscall.Stat_t)
			isLink := info.Mode()&fs.ModeSymlink != 0
			if int(stat.Uid) != uid || int(stat.Gid) != gid || !isLink && info.Mode().Perm() != want {
				t.Errorf("%s belongs to %d:%d and has mode %s", path, stat.Uid, stat.Gid, info.Mode())
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// Tablespace locations and contents come from the repository. If root wrote the files, an attacker could use them to
// gain root privileges.
func TestTablespacesAreRestoredWithoutRootPrivileges(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	rootOwned := filepath.Join(tempDir(t), "system")
	if err := errors.Join(os.Mkdir(rootOwned, 0o755), os.Chmod(filepath.Dir(rootOwned), 0o755), os.Mkdir(filepath.Join(rootOwned, "empty"), 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, location := range []string{"cron.service.d", "empty", "new/dir"} {
		r, e, _ := store(t, backup.Config{}, sample())
		e.Tablespaces[0].Location = filepath.Join(rootOwned, location)
		o := options(t, r, e)
		o.Tablespace, o.User = nil, userOf(4711, 4712)
		if err := os.Chown(filepath.Dir(o.Dir), 4711, 4712); err != nil {
			t.Fatal(err)
		}
		wantError(t, Fetch(t.Context(), o), fs.ErrPermission)
		wantNoDataDir(t, o.Dir)
	}
	if diff := cmp.Diff(map[string]string{"./": "", "empty/": ""}, tree(t, rootOwned)); diff != "" {
		t.Errorf("root's directory has changed:\n%s", diff)
	}
	if info, err := os.Stat(filepath.Join(rootOwned, "empty")); err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		t.Error("the owner of root's directory was changed", err)
	}
}

func TestForeignPathsInTablespacesAreRejected(t *testing.T) {
	parts := sample()
	parts[1].items = append(parts[1].items, item{name: "10-own.conf", content: "[Service]\n"})
	r, e, _ := store(t, backup.Config{}, parts)
	o := options(t, r, e)
	wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, "10-own.conf", "PG_15_")
	if _, err := os.Lstat(filepath.Join(o.Tablespace(e.Tablespaces[0]), "10-own.conf")); err == nil {
		t.Error("the file was written")
	}
}

func TestTablespacesReturnToTheirOriginalLocation(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	o.Tablespace = nil
	if err := Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if got, _ := os.Readlink(filepath.Join(o.Dir, "pg_tblspc", "16400")); got != e.Tablespaces[0].Location {
		t.Errorf("the link leads to %q", got)
	}
	if _, err := os.Stat(filepath.Join(e.Tablespaces[0].Location, "PG_15_202209061/5/16401")); err != nil {
		t.Error(err)
	}
	o = options(t, r, e)
	o.Tablespace = nil
	wantError(t, Fetch(t.Context(), o), nil, "the directory for tablespace 16400, is not empty", "move its content away")
	if _, err := os.Lstat(o.Dir); err == nil {
		t.Error("something was created before the error")
	}
}

func TestInvalidTablespaceLocationsAreRejected(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	for name, location := range map[string]func(o Options) string{
		"inside the data directory":    func(o Options) string { return filepath.Join(o.Dir, "x") },
		"the data directory itself":    func(o Options) string { return o.Dir },
		"parent of the data directory": func(o Options) string { return filepath.Dir(o.Dir) },
		"relative":                     func(Options) string { return "x" },
		"none":                         func(Options) string { return "" },
	} {
		t.Run(name, func(t *testing.T) {
			o := options(t, r, e)
			o.Tablespace = func(backup.Tablespace) string { return location(o) }
			wantError(t, Fetch(t.Context(), o), nil)
			if _, err := os.Lstat(o.Dir); err == nil {
				t.Error("something was created")
			}
		})
	}
}

func TestInvalidArchivesAreRejected(t *testing.T) {
	for name, test := range map[string]struct {
		item    item
		wantErr string
	}{
		"file in a parent directory":      {item{name: "base/../../escape", content: "x"}, "is outside the directory"},
		"absolute path":                   {item{name: "/tmp/escape", content: "x"}, "is outside the directory"},
		"directory in a parent directory": {item{name: "../escape/"}, "is outside the directory"},
		"link":                            {item{name: "base/link", kind: tar.TypeSymlink, link: "/etc"}, "not to a tablespace of the backup"},
		"link to an unknown tablespace":   {item{name: "pg_tblspc/16999", kind: tar.TypeSymlink, link: "/etc"}, "not to a tablespace of the backup"},
		"hard link":                       {item{name: "base/5/9", kind: tar.TypeLink, link: "base/5/1259"}, "which no base backup contains"},
		"device":                          {item{name: "base/5/9", kind: tar.TypeChar}, "which no base backup contains"},
		"pipe":                            {item{name: "base/5/9", kind: tar.TypeFifo}, "which no base backup contains"},
		"file through a tablespace":       {item{name: "pg_tblspc/16400/PG_15_202209061/5/x", content: "x"}, "file exists"},
		"file that is not listed":         {item{name: "base/5/9", content: "x", unlisted: true}, "is not in the manifest"},
		"same file twice":                 {item{name: "base/5/1259", content: strings.Repeat("page", 1<<16), unlisted: true}, "twice"},
		"wrong size":                      {item{name: "base/5/9", content: "x", listed: "xy"}, "has 1 bytes, the manifest lists 2"},
		"wrong content":                   {item{name: "base/5/9", content: "xx", listed: "xy"}, "has CRC32C"},
		"half a WAL segment":              {item{name: "pg_wal/000000010000000000000009", content: "x", unlisted: true}, "has 1 bytes instead of"},
		"unlisted file in pg_wal":         {item{name: "pg_wal/xlogtemp.1", content: "x", unlisted: true}, "is not in the manifest"},
	} {
		t.Run(name, func(t *testing.T) {
			parts := sample()
			parts[2].items = append(parts[2].items, test.item)
			r, e, _ := store(t, backup.Config{}, parts)
			o := options(t, r, e)
			o.Workers = 1 // so that the bad entry comes last
			err := Fetch(t.Context(), o)
			wantError(t, err, nil, test.wantErr)
			if name != "file through a tablespace" {
				wantError(t, err, backup.ErrDamaged, "part-00003.tar.zst")
			}
			wantNoDataDir(t, o.Dir)
			if _, err := os.Lstat(filepath.Join(filepath.Dir(o.Dir), "escape")); err == nil {
				t.Error("the file was written outside of the directory")
			}
		})
	}
}

func TestMissingFilesAreNamed(t *testing.T) {
	without := func(n int, name string) []part {
		parts := sample()
		var kept []item
		for _, i := range parts[n].items {
			if i.name != name {
				kept = append(kept, i)
			}
		}
		parts[n].items = kept
		return parts
	}
	t.Run("file", func(t *testing.T) {
		r, e, _ := store(t, backup.Config{}, without(2, "base/5/2600"))
		e.Manifest = put(t, r, backup.ManifestName(testID), manifestOf(sample()))
		o := options(t, r, e)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, "1 files of the manifest are missing from its parts", `"base/5/2600"`)
		wantNoDataDir(t, o.Dir)
	})
	t.Run("WAL", func(t *testing.T) {
		r, e, _ := store(t, backup.Config{}, without(2, walSegment(2).name))
		o := options(t, r, e)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, "WAL segment 000000010000000000000002")
		wantNoDataDir(t, o.Dir)
	})
	t.Run("control file", func(t *testing.T) {
		r, e, _ := store(t, backup.Config{}, without(2, "global/pg_control"))
		o := options(t, r, e)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, "global/pg_control")
		wantNoDataDir(t, o.Dir)
	})
	t.Run("part", func(t *testing.T) {
		r, e, _ := store(t, backup.Config{}, sample())
		if err := r.Delete(t.Context(), e.Parts[1].Object); err != nil {
			t.Fatal(err)
		}
		o := options(t, r, e)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, "part-00002.tar")
		wantNoDataDir(t, o.Dir)
		wantError(t, CheckStored(t.Context(), r, e, nil), backup.ErrDamaged, "part-00002.tar.zst")
	})
	t.Run("manifest", func(t *testing.T) {
		r, e, _ := store(t, backup.Config{}, sample())
		if err := r.Delete(t.Context(), e.Manifest.Object); err != nil {
			t.Fatal(err)
		}
		o := options(t, r, e)
		wantError(t, Fetch(t.Context(), o), backup.ErrNotFound, "manifest")
		wantError(t, CheckStored(t.Context(), r, e, nil), backup.ErrDamaged, "manifest.zst")
	})
}

func TestErrorNamesTheDamagedObject(t *testing.T) {
	object := func(e backup.Entry, n int) string {
		if n < 0 {
			return e.Manifest.Object
		}
		return e.Parts[n].Object
	}
	for name, damage := range map[string]func(path string) error{
		"flipped byte in the middle": func(path string) error { return change(path, func(b []byte) []byte { b[len(b)/2] ^= 1; return b }) },
		"flipped last byte":          func(path string) error { return change(path, func(b []byte) []byte { b[len(b)-1] ^= 1; return b }) },
		"truncated":                  func(path string) error { return change(path, func(b []byte) []byte { return b[:len(b)/2] }) },
		"empty":                      func(path string) error { return change(path, func([]byte) []byte { return nil }) },
		"trailing byte":              func(path string) error { return change(path, func(b []byte) []byte { return append(b, 1) }) },
	} {
		for _, n := range []int{-1, 0, 2} {
			t.Run(fmt.Sprintf("%s, object %d", name, n), func(t *testing.T) {
				r, e, dir := store(t, backup.Config{}, sample())
				if err := damage(filepath.Join(dir, object(e, n))); err != nil {
					t.Fatal(err)
				}
				o := options(t, r, e)
				wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, object(e, n))
				wantNoDataDir(t, o.Dir)
				wantError(t, CheckStored(t.Context(), r, e, nil), backup.ErrDamaged, object(e, n))
			})
		}
	}
}

func change(path string, f func([]byte) []byte) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, f(b), 0o600)
}

func TestInvalidManifestsAreRejected(t *testing.T) {
	for name, test := range map[string]struct {
		from, to string
		wantErr  string
	}{
		"changed line":               {`"Path": "empty"`, `"Path": "emptY"`, "does not match its own checksum"},
		"newer version":              {`Version": 1`, `Version": 3`, "update ram"},
		"invalid JSON":               {`"Files": [`, `"Files": (`, "invalid character"},
		"another checksum algorithm": {`"CRC32C"`, `"SHA256"`, "instead of CRC32C"},
		"no files":                   {`"Files"`, `"Filez"`, "lists no files"},
		"file listed twice":          {`"Path": "empty"`, `"Path": "PG_VERSION"`, `"PG_VERSION" twice`},
	} {
		t.Run(name, func(t *testing.T) {
			r, e, _ := store(t, backup.Config{}, sample())
			text := strings.Replace(string(manifestOf(sample())), test.from, test.to, 1)
			put(t, r, backup.ManifestName(testID), []byte(text))
			wantError(t, Fetch(t.Context(), options(t, r, e)), backup.ErrDamaged, "manifest", test.wantErr)
		})
	}
}

func TestWrongKeyIsReported(t *testing.T) {
	var keys [2]string
	for n := range keys {
		identity, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		keys[n] = filepath.Join(tempDir(t), "key")
		if err := os.WriteFile(keys[n], []byte(identity.String()+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, e, dir := store(t, backup.Config{KeyFile: keys[0]}, sample())
	for name, key := range map[string]string{"another": keys[1], "none": ""} {
		t.Run(name, func(t *testing.T) {
			r, err := backup.Open(t.Context(), backup.Config{URL: "file://" + dir, KeyFile: key})
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			o := options(t, r, e)
			wantError(t, Fetch(t.Context(), o), backup.ErrKey, "manifest.zst.age")
			if _, err := os.Lstat(o.Dir); err == nil {
				t.Error("something was created")
			}
			if err := CheckStored(t.Context(), r, e, nil); err != nil {
				t.Errorf("CheckStored needs no key: %v", err)
			}
		})
	}
}

func TestInvalidCatalogEntriesAreRejected(t *testing.T) {
	r, good, _ := store(t, backup.Config{}, sample())
	for name, corrupt := range map[string]func(e *backup.Entry){
		"identifier with a path":  func(e *backup.Entry) { e.ID = "../" + e.ID },
		"part of another backup":  func(e *backup.Entry) { e.Parts[0].Object = "wal/history/00000002.history.zst" },
		"unknown tablespace":      func(e *backup.Entry) { e.Parts[0].Tablespace = 5 },
		"tablespace listed twice": func(e *backup.Entry) { e.Tablespaces = append(e.Tablespaces, e.Tablespaces[0]) },
		"damaged record":          func(e *backup.Entry) { e.Damaged = "its JSON is truncated" },
	} {
		t.Run(name, func(t *testing.T) {
			e := good
			e.Parts = append([]backup.Part(nil), good.Parts...)
			corrupt(&e)
			wantError(t, Fetch(t.Context(), options(t, r, e)), nil)
			wantError(t, CheckStored(t.Context(), r, e, nil), nil)
		})
	}
}

func TestCanceledFetchLeavesNoDataDirectory(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	ctx, cancel := context.WithCancel(t.Context())
	o.Tablespace = func(t backup.Tablespace) string {
		cancel() // after the manifest, before the parts
		return filepath.Join(filepath.Dir(o.Dir), "elsewhere")
	}
	wantError(t, Fetch(ctx, o), context.Canceled)
	wantNoDataDir(t, o.Dir)
}
