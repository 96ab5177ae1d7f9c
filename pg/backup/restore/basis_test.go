package restore

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// hashFiles returns the hashes of the regular files below dir.
func hashFiles(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	hashes := map[string][32]byte{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		hashes[name] = sha256.Sum256(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return hashes
}

// testBasis tests Options.Basis with a backup of a real server. repository is the repository's directory, and table is
// the path of a file of several blocks in the server's tablespace.
func testBasis(t *testing.T, r *backup.Repository, repository string, e backup.Entry, table string) {
	// fetch returns a new data directory, and the files in it and in the tablespace.
	fetch := func(basis string) (string, map[string][32]byte, error) {
		parent := tempDir(t)
		o := Options{
			Repository: r, Entry: e, Dir: filepath.Join(parent, "data"), Basis: basis,
			Tablespace: func(backup.Tablespace) string { return filepath.Join(parent, "space") },
		}
		err := Fetch(t.Context(), o)
		return o.Dir, hashFiles(t, parent), err
	}
	basis, want, err := fetch("")
	if err != nil {
		t.Fatal(err)
	}
	// resume fetches into an existing result of fetch, and checks the files.
	resume := func(t *testing.T, dir, basis string) {
		t.Helper()
		err := Fetch(t.Context(), Options{Repository: r, Entry: e, Dir: dir, Basis: basis, Resume: true})
		if err != nil || !maps.Equal(hashFiles(t, filepath.Dir(dir)), want) {
			t.Error("the resumed files differ:", err)
		}
	}
	t.Run("a resumed fetch repairs whatever a power failure has left", func(t *testing.T) {
		dir, _, err := fetch("")
		segments, _ := filepath.Glob(filepath.Join(dir, "pg_wal", "0*"))
		if err != nil || len(segments) == 0 {
			t.Fatal(segments, err)
		}
		for _, basis := range []string{"", basis} {
			err := errors.Join(
				change(filepath.Join(dir, table), func(b []byte) []byte { b[100] ^= 1; return b[:len(b)-10_000] }),
				change(segments[0], func(b []byte) []byte { b[len(b)-1] ^= 1; return b }), // in a block of zeros
				os.RemoveAll(filepath.Join(dir, "global")))
			if err != nil {
				t.Fatal(err)
			}
			resume(t, dir, basis)
		}
	})
	t.Run("matching blocks are not downloaded", func(t *testing.T) {
		list, err := r.Packs(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		stored, err := blocks.Open(t.Context(), r, e)
		if err != nil {
			t.Fatal(err)
		}
		defer stored.Close()
		for file := range stored.Files(t.Context()) {
			if file.Path == "tablespace_map" { // it is read but not restored
				list.Packs = slices.Delete(list.Packs, int(file.Extents[0].Pack), int(file.Extents[0].Pack)+1)
			}
		}
		for _, pack := range list.Packs {
			path := filepath.Join(repository, pack.Data.Object)
			if err := os.Rename(path, path+".away"); err != nil {
				t.Fatal(err)
			}
			defer os.Rename(path+".away", path)
		}
		if _, got, err := fetch(basis); err != nil || !maps.Equal(got, want) {
			t.Error("the files differ:", err)
		}
		// The files that are written last are never kept, so they come from a basis that has nothing else.
		last := tempDir(t)
		for _, name := range writtenLast {
			to := filepath.Join(last, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.Rename(filepath.Join(basis, name), to)); err != nil {
				t.Fatal(err)
			}
		}
		resume(t, basis, last)
	})
	t.Run("damaged, missing and extra data is neither used nor modified", func(t *testing.T) {
		err := errors.Join(
			change(filepath.Join(basis, table), func(b []byte) []byte { b[len(b)/2+100] ^= 1; return b[:len(b)-10_000] }),
			change(filepath.Join(basis, "global/1262"), func(b []byte) []byte { return append(b, b...) }),
			change(filepath.Join(basis, "global/pg_control"), func(b []byte) []byte { clear(b); return b }),
			os.Remove(filepath.Join(basis, "global/1260")), os.WriteFile(filepath.Join(basis, "global/99999"), nil, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		before := hashFiles(t, filepath.Dir(basis))
		if _, got, err := fetch(basis); err != nil || !maps.Equal(got, want) {
			t.Error("the files differ:", err)
		}
		if !maps.Equal(before, hashFiles(t, filepath.Dir(basis))) {
			t.Error("the basis was modified")
		}
	})
}

// copyingFile is a basisFile that emulates reflinks, which the file system of the tests may lack.
type copyingFile struct{ *bytes.Reader }

func (f copyingFile) shareWith(to *os.File, offset int64, length int) error {
	_, err := io.Copy(io.NewOffsetWriter(to, offset), io.NewSectionReader(f, offset, int64(length)))
	return err
}

func TestBlocksThatChangeBeforeTheyAreSharedAreOverwritten(t *testing.T) {
	want := append(make([]byte, blocks.Size), bytes.Repeat([]byte("ab"), blocks.Size)...)
	for name, present := range map[string][]byte{
		"unchanged": want, "changed": append(bytes.Clone(want[:len(want)-1]), 'x'), "truncated": want[:2*blocks.Size],
	} {
		file, err := os.Create(filepath.Join(t.TempDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		to, content := &countedFile{targetFile: &diskFile{File: file}, add: func(int64) {}}, want[blocks.Size:]
		if err := errors.Join(to.copyFrom(copyingFile{bytes.NewReader(present)}, content, blocks.Size), file.Close()); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(file.Name()); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: the file differs from the backup: %v", name, err)
		}
		if got := to.written.Load(); got != int64(len(content)) {
			t.Errorf("%s: %d bytes were counted, want %d", name, got, len(content))
		}
	}
}
