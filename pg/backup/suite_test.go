package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/backup/ident"
)

// testChunk is a small frame size, so that small objects have many frames.
const testChunk = 64 << 10

// exampleStart is the start time of the backups in tests.
var exampleStart = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

var compressions = []string{"zstd", "lz4", "none"}

// repository opens a repository with small frames.
func repository(t *testing.T, c Config) *Repository {
	t.Helper()
	r, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	r.codec.chunk = testChunk
	t.Cleanup(func() { r.Close() })
	return r
}

// inDirectory returns the configuration of a new, claimed directory repository.
func inDirectory(t *testing.T) Config { return claimed(t, missingDirectory(t)) }

// missingDirectory returns the configuration of a repository whose directory does not exist yet.
func missingDirectory(t *testing.T) Config {
	return Config{URL: "file://" + t.TempDir() + "/repository"}
}

func claimed(t testing.TB, c Config) Config {
	t.Helper()
	r, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := r.Claim(t.Context(), Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	return c
}

// writeKey writes a new key file.
func writeKey(t *testing.T) string {
	t.Helper()
	text, err := ident.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "backup.key")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// sample returns n bytes of content. Half of it is compressible, like database pages.
func sample(n int) []byte {
	content := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(content)
	for at := 64; at < n; at += 128 {
		clear(content[at:min(at+64, n)])
	}
	return content
}

func put(t *testing.T, r *Repository, name string, content []byte) Stored {
	t.Helper()
	stored, err := r.Write(t.Context(), name, content, CreateOptions{Workers: 2})
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

func get(r *Repository, name string) ([]byte, error) {
	f, err := r.Read(context.Background(), name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v; want %v", what, err, want)
	}
}

func names(t *testing.T, r *Repository, prefix string) []string {
	t.Helper()
	objects, err := r.List(t.Context(), prefix)
	if err != nil {
		t.Fatal(err)
	}
	list := []string{}
	for _, o := range objects {
		list = append(list, o.Stored)
	}
	return list
}

// testRepository tests the behavior common to all stores. It sets Compression and KeyFile in the configurations that
// newRepository returns.
func testRepository(t *testing.T, newRepository func(t *testing.T) Config) {
	for _, test := range []struct {
		rule string
		run  func(t *testing.T, c Config)
	}{
		{"objects round-trip in every encoding and length", testRoundTrip},
		{"a missing object is not found", testNotFound},
		{"IfAbsent does not replace an existing object", testIfAbsent},
		{"the first of two concurrent writers to commit wins", testCreateRace},
		{"an object that is replaced in another encoding exists only once", testReplace},
		{"an uncommitted writer leaves no object", testUncommitted},
		{"a list is sorted and filtered by prefix", testList},
		{"a deleted object is gone, and deleting it again is not an error", testDelete},
		{"names cannot lead out of the repository", testNames},
		{"a backup is in the catalog from Publish to DeleteBackup", testCatalog},
		{"each system has its own backups and WAL", testSystems},
		{"backups and WAL are detected without ram.json", testHasContent},
	} {
		t.Run(test.rule, func(t *testing.T) {
			t.Parallel()
			test.run(t, claimed(t, newRepository(t)))
		})
	}
	t.Run("one cluster owns a repository", func(t *testing.T) { testClaim(t, newRepository(t)) })
	t.Run("only one of several concurrent claims succeeds", func(t *testing.T) { testClaimRace(t, newRepository(t)) })
}

func testRoundTrip(t *testing.T, c Config) {
	key := writeKey(t)
	for _, compression := range compressions {
		for _, keyFile := range []string{"", key} {
			for _, size := range []int{0, 1, testChunk - 1, testChunk, 5*testChunk + 7} {
				c.Compression, c.KeyFile = compression, keyFile
				r := repository(t, c)
				name := fmt.Sprintf("%s/%t/%d", compression, keyFile != "", size)
				content := sample(size)
				stored := put(t, r, name, content)
				if got, err := get(r, name); err != nil || !bytes.Equal(got, content) {
					t.Errorf("%s: %d bytes, %v", name, len(got), err)
				}
				checkStored(t, r, stored, int64(size))
			}
		}
	}
}

// checkStored compares the result of Commit with the stored object.
func checkStored(t *testing.T, r *Repository, s Stored, plain int64) {
	t.Helper()
	f, err := r.ReadStored(t.Context(), s.Object)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	raw, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(raw)
	want := Stored{Object: plainName(s.Object) + r.ext, Size: int64(len(raw)), Plain: plain, SHA256: hex.EncodeToString(sum[:])}
	if diff := cmp.Diff(want, s); diff != "" {
		t.Errorf("Stored (-want +got):\n%s", diff)
	}
	o, err := r.Stat(t.Context(), plainName(s.Object))
	if err != nil {
		t.Fatal(err)
	}
	if o.Stored != s.Object || o.Size != s.Size || time.Since(o.At) > time.Hour || time.Since(o.At) < -time.Hour {
		t.Errorf("Stat is %+v; want %+v, written now", o, s)
	}
}

func testNotFound(t *testing.T, c Config) {
	r := repository(t, c)
	put(t, r, "wal/longer", nil)
	_, err := r.Read(t.Context(), "wal/long")
	wantError(t, "Read", err, ErrNotFound)
	_, err = r.Stat(t.Context(), "wal/long")
	wantError(t, "Stat", err, ErrNotFound)
	_, err = r.ReadStored(t.Context(), "wal/long.zst")
	wantError(t, "ReadStored", err, ErrNotFound)
	const id = "20260102T030405Z-nightly"
	_, err = r.Backup(t.Context(), id)
	wantError(t, "Backup", err, ErrNotFound)
	wantError(t, "SaveVerification", r.SaveVerification(t.Context(), id, Verification{}), ErrNotFound)
	wantError(t, "DeleteBackup", r.DeleteBackup(t.Context(), id), ErrNotFound)
}

func testIfAbsent(t *testing.T, c Config) {
	put(t, repository(t, c), "wal/x", []byte("first"))
	for _, compression := range compressions {
		c.Compression = compression
		r := repository(t, c)
		_, err := r.Create(t.Context(), "wal/x", CreateOptions{IfAbsent: true})
		wantError(t, "Create with "+compression, err, ErrExists)
		if got, err := get(r, "wal/x"); string(got) != "first" || err != nil {
			t.Errorf("reads %q, %v", got, err)
		}
	}
}

func testCreateRace(t *testing.T, c Config) {
	r := repository(t, c)
	var writers []*Writer
	for _, content := range []string{"first", "second"} {
		w, err := r.Create(t.Context(), "wal/x", CreateOptions{IfAbsent: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(content)); err != nil {
			t.Fatal(err)
		}
		writers = append(writers, w)
	}
	if _, err := writers[0].Commit(); err != nil {
		t.Error(err)
	}
	_, err := writers[1].Commit()
	wantError(t, "the second Commit", err, ErrExists)
	if got, err := get(r, "wal/x"); string(got) != "first" || err != nil {
		t.Errorf("reads %q, %v", got, err)
	}
}

func testReplace(t *testing.T, c Config) {
	put(t, repository(t, c), "wal/x", []byte("old"))
	c.Compression, c.KeyFile = "lz4", writeKey(t)
	r := repository(t, c)
	put(t, r, "wal/x", []byte("new"))
	put(t, r, "wal/x", []byte("newer"))
	if diff := cmp.Diff([]string{"wal/x.lz4.age"}, names(t, r, "wal/")); diff != "" {
		t.Errorf("objects (-want +got):\n%s", diff)
	}
	if got, err := get(r, "wal/x"); string(got) != "newer" || err != nil {
		t.Errorf("reads %q, %v", got, err)
	}
}

// testUncommitted writes enough data for an object store to start a multipart upload.
func testUncommitted(t *testing.T, c Config) {
	content := sample(20 << 20)
	c.Compression = "none"
	r := repository(t, c)
	put(t, r, "wal/other", nil)
	for _, end := range []struct {
		name string
		with func(w *Writer, cancel context.CancelFunc)
	}{
		{"Abort", func(w *Writer, _ context.CancelFunc) { w.Abort() }},
		{"cancellation", func(w *Writer, cancel context.CancelFunc) {
			cancel()
			if _, err := w.Commit(); !errors.Is(err, context.Canceled) {
				t.Errorf("Commit after cancellation: %v", err)
			}
		}},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		w, err := r.Create(ctx, "wal/x", CreateOptions{Workers: 2})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(content); err != nil {
			t.Fatal(err)
		}
		end.with(w, cancel)
		cancel()
		w.Abort()
		if diff := cmp.Diff([]string{"wal/other.zst"}, names(t, r, "wal/")); diff != "" {
			t.Errorf("after %s (-want +got):\n%s", end.name, diff)
		}
	}
}

func testList(t *testing.T, c Config) {
	r := repository(t, c)
	for _, name := range []string{"wal/b/2", "wal/b/1", "wal/a", "backups/x", "wal/bc"} {
		put(t, r, name, nil)
	}
	for prefix, want := range map[string][]string{
		"":       {"backups/x.zst", ownerObject, "wal/a.zst", "wal/b/1.zst", "wal/b/2.zst", "wal/bc.zst"},
		"wal/":   {"wal/a.zst", "wal/b/1.zst", "wal/b/2.zst", "wal/bc.zst"},
		"wal/b":  {"wal/b/1.zst", "wal/b/2.zst", "wal/bc.zst"},
		"wal/b/": {"wal/b/1.zst", "wal/b/2.zst"},
		"none/":  {},
		"wal/bd": {},
	} {
		if diff := cmp.Diff(want, names(t, r, prefix)); diff != "" {
			t.Errorf("%q (-want +got):\n%s", prefix, diff)
		}
	}
}

func testDelete(t *testing.T, c Config) {
	r := repository(t, c)
	stored := put(t, r, "wal/a/b/c", nil)
	put(t, r, "wal/x", nil)
	for range 2 {
		if err := r.Delete(t.Context(), stored.Object); err != nil {
			t.Error(err)
		}
	}
	if diff := cmp.Diff([]string{ownerObject, "wal/x.zst"}, names(t, r, "")); diff != "" {
		t.Errorf("objects (-want +got):\n%s", diff)
	}
}

func testNames(t *testing.T, c Config) {
	r := repository(t, c)
	for _, name := range []string{"", "/", "/etc/passwd", "../x", "a/../../x", "a/..", "a//b", "a/", "./a", ".hidden", "a/.b", "a\\b", "a\x00b", "a b", "ä", strings.Repeat("a", maxObjectName+1)} {
		ctx := t.Context()
		_, created := r.Create(ctx, name, CreateOptions{})
		_, read := r.Read(ctx, name)
		_, raw := r.ReadStored(ctx, name)
		_, stat := r.Stat(ctx, name)
		for what, err := range map[string]error{"Create": created, "Read": read, "ReadStored": raw, "Stat": stat, "Delete": r.Delete(ctx, name)} {
			if err == nil || errors.Is(err, ErrNotFound) {
				t.Errorf("%s(%q): %v; want a validation error", what, name, err)
			}
		}
	}
	if _, err := r.List(t.Context(), "../"); err == nil {
		t.Error("List of ../ is accepted")
	}
}

func testHasContent(t *testing.T, c Config) {
	r := repository(t, c)
	for name, want := range map[string]bool{
		"backups/x.json": true, "data/x/1.pack": true, historyObject: true, "system-2/" + historyObject: true,
		"notes": false, "system-test/" + historyObject: false,
	} {
		stored := r.putRaw(t.Context(), name, false, []byte("x"))
		if err := errors.Join(stored, r.store.remove(t.Context(), ownerObject)); err != nil {
			t.Fatal(err)
		}
		if got, err := r.HasContent(t.Context()); got != want || err != nil {
			t.Errorf("with %s: got %t, %v, want %t", name, got, err, want)
		}
		claimed(t, c)
		if err := r.store.remove(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAMissingDirectoryHasNoContent(t *testing.T) {
	if got, err := repository(t, missingDirectory(t)).HasContent(t.Context()); got || err != nil {
		t.Errorf("got %t, %v, want false", got, err)
	}
}
