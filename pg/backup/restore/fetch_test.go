package restore

import (
	"context"
	"errors"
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
	//lint:ignore SA1019 ram's keys are X25519 keys.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(tempDir(t), "key")
	if err := os.WriteFile(key, []byte(identity.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]backup.Config{
		"zstd": {}, "lz4": {Compression: "lz4"}, "none": {Compression: "none"}, "zstd, encrypted": {KeyFile: key},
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
			if err := CheckStored(t.Context(), r, e, CheckOptions{}); err != nil {
				t.Error(err)
			}
			if err := errors.Join(CheckLayout(t.Context(), r, e), CheckKey(t.Context(), r, e.ID)); err != nil {
				t.Error(err)
			}
			wantError(t, Fetch(t.Context(), o), nil, "is not empty")
		})
	}
}

func TestFetchWritesWALThroughALink(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o, wal := options(t, r, e), tempDir(t)
	if err := errors.Join(os.MkdirAll(o.Dir, 0o700), os.Symlink(wal, filepath.Join(o.Dir, "pg_wal"))); err != nil {
		t.Fatal(err)
	}
	if err := Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{
		"./": "", "archive_status/": "", "archive_status/000000010000000000000001.done": "",
		"000000010000000000000001": "65536 bytes", "000000010000000000000002": "65536 bytes",
	}
	if diff := cmp.Diff(want, tree(t, wal)); diff != "" {
		t.Error(diff)
	}
	if got := tree(t, o.Dir)["pg_wal"]; got != wal {
		t.Errorf("pg_wal links to %q, want %q", got, wal)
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
	r, e, _ := store(t, backup.Config{}, append(sample(), item{"pg_tblspc/16400/10-own.conf", "[Service]\n"}))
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

func TestForgedLinesOfAMapAreRejected(t *testing.T) {
	const outside = "is outside the directory"
	for name, test := range map[string]struct {
		line     string
		want     error
		wantText string
	}{
		"file in a parent directory":      {`{"path":"base/../../escape"}`, backup.ErrDamaged, outside},
		"absolute path":                   {`{"path":"/tmp/escape"}`, backup.ErrDamaged, outside},
		"directory in a parent directory": {`{"path":"../escape","dir":true}`, backup.ErrDamaged, outside},
		"same file twice":                 {`{"path":"base/5/1259"}`, fs.ErrExist, "base/5/1259"},
		"wrong size":                      {`{"path":"x","size":1,"runs":[2,0,0]}`, backup.ErrDamaged, "its size"},
		"wrong content":                   {`{"path":"x","size":2,"runs":[1,0,0]}`, backup.ErrDamaged, "has CRC32C"},
		"invalid JSON":                    {`{"path":(`, backup.ErrDamaged, "invalid character"},
	} {
		t.Run(name, func(t *testing.T) {
			r, e, _ := store(t, backup.Config{}, sample())
			appendToMap(t, r, e.ID, test.line)
			o := options(t, r, e)
			wantError(t, Fetch(t.Context(), o), test.want, test.wantText)
			wantNoDataDir(t, o.Dir)
			if _, err := os.Lstat(filepath.Join(filepath.Dir(o.Dir), "escape")); err == nil {
				t.Error("the file was written outside of the directory")
			}
		})
	}
}

func TestErrorNamesTheMissingObject(t *testing.T) {
	for _, kind := range []string{"map", "pack", "index"} {
		t.Run(kind, func(t *testing.T) {
			r, e, _ := store(t, backup.Config{}, sample())
			object := objectOf(t, r, e, kind)
			if err := r.Delete(t.Context(), object); err != nil {
				t.Fatal(err)
			}
			o := options(t, r, e)
			wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, strings.TrimSuffix(object, ".zst"))
			wantNoDataDir(t, o.Dir)
			wantError(t, CheckStored(t.Context(), r, e, CheckOptions{}), backup.ErrDamaged, object)
		})
	}
}

func TestErrorNamesTheDamagedObject(t *testing.T) {
	for name, damage := range map[string]func(path string) error{
		"flipped byte in the middle": func(path string) error { return change(path, func(b []byte) []byte { b[len(b)/2] ^= 1; return b }) },
		"flipped last byte":          func(path string) error { return change(path, func(b []byte) []byte { b[len(b)-1] ^= 1; return b }) },
		"truncated":                  func(path string) error { return change(path, func(b []byte) []byte { return b[:len(b)/2] }) },
		"empty":                      func(path string) error { return change(path, func([]byte) []byte { return nil }) },
		"trailing byte":              func(path string) error { return change(path, func(b []byte) []byte { return append(b, 1) }) },
	} {
		for _, kind := range []string{"map", "pack", "index"} {
			t.Run(name+", "+kind, func(t *testing.T) {
				r, e, dir := store(t, backup.Config{}, sample())
				object := objectOf(t, r, e, kind)
				if err := damage(filepath.Join(dir, object)); err != nil {
					t.Fatal(err)
				}
				wantError(t, CheckStored(t.Context(), r, e, CheckOptions{}), backup.ErrDamaged, object)
				if kind == "pack" && (name == "flipped last byte" || name == "trailing byte") {
					return // Fetch reads only the frames of a pack, and these are intact
				}
				o := options(t, r, e)
				wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, object)
				wantNoDataDir(t, o.Dir)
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

func TestWrongKeyIsReported(t *testing.T) {
	var keys [2]string
	for n := range keys {
		//lint:ignore SA1019 ram's keys are X25519 keys.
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
			wantError(t, CheckKey(t.Context(), r, e.ID), backup.ErrKey, "map.zst.age")
			if key != "" { // the list of packs is read first, and has a MAC
				wantError(t, Fetch(t.Context(), o), backup.ErrUnauthenticated, "packs.json", key)
			} else {
				wantError(t, Fetch(t.Context(), o), backup.ErrKey, "map.zst.age")
				if err := CheckStored(t.Context(), r, e, CheckOptions{}); err != nil {
					t.Errorf("CheckStored needs no key: %v", err)
				}
			}
			if _, err := os.Lstat(o.Dir); err == nil {
				t.Error("something was created")
			}
		})
	}
}

func TestInvalidCatalogEntriesAreRejected(t *testing.T) {
	r, good, _ := store(t, backup.Config{}, sample())
	for name, corrupt := range map[string]func(e *backup.Entry){
		"identifier with a path":  func(e *backup.Entry) { e.ID = "../" + e.ID },
		"map of another backup":   func(e *backup.Entry) { e.Map.Object = "wal/history/00000002.history.zst" },
		"no map":                  func(e *backup.Entry) { e.Map = backup.Stored{} },
		"unsupported format":      func(e *backup.Entry) { e.UnsupportedFormat = true },
		"tablespace listed twice": func(e *backup.Entry) { e.Tablespaces = append(e.Tablespaces, e.Tablespaces[0]) },
		"damaged record":          func(e *backup.Entry) { e.Damaged = "its JSON is truncated" },
	} {
		t.Run(name, func(t *testing.T) {
			e := good
			corrupt(&e)
			wantError(t, Fetch(t.Context(), options(t, r, e)), nil)
			wantError(t, CheckStored(t.Context(), r, e, CheckOptions{}), nil)
		})
	}
}

func TestCanceledFetchLeavesNoDataDirectory(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	o := options(t, r, e)
	ctx, cancel := context.WithCancel(t.Context())
	o.Tablespace = func(t backup.Tablespace) string {
		cancel() // after the map is checked, before the packs are read
		return filepath.Join(filepath.Dir(o.Dir), "elsewhere")
	}
	wantError(t, Fetch(ctx, o), context.Canceled)
	wantNoDataDir(t, o.Dir)
}
