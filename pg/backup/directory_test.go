package backup

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"
)

func TestDirectory(t *testing.T) {
	testRepository(t, missingDirectory)
}

func directoryOf(c Config) string { return strings.TrimPrefix(c.URL, "file://") }

func TestDirectoryIsAccessibleOnlyToItsOwner(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	put(t, r, "wal/a/b", []byte("x"))
	if err := r.Claim(t.Context(), Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	err := filepath.WalkDir(directoryOf(c), func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %04o", path, info.Mode().Perm())
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestDirectoryWithoutAnOwnerIsUnavailable(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	put(t, r, "wal/x", nil)
	dir := directoryOf(c)
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	for _, state := range []string{"a missing directory", "an empty mount point"} {
		t.Run(state, func(t *testing.T) {
			_, err := r.Read(t.Context(), "wal/x")
			wantError(t, "Read", err, ErrUnavailable)
			_, err = r.Backups(t.Context())
			wantError(t, "Backups", err, ErrUnavailable)
			_, err = r.Create(t.Context(), "wal/y", CreateOptions{})
			wantError(t, "Create", err, ErrUnavailable)
			_, err = r.store.create(t.Context(), "wal/y", CreateOptions{})
			wantError(t, "store.create", err, ErrUnavailable)
			wantError(t, "Delete", r.Delete(t.Context(), "wal/x"), ErrUnavailable)
			_, err = r.Owner(t.Context())
			wantError(t, "Owner", err, ErrNotFound)
		})
		if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
			t.Errorf("written into %s: %v", state, entries)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDirectoryDeletesFilesOfKilledWriters(t *testing.T) {
	c := inDirectory(t)
	put(t, repository(t, c), "wal/a", nil)
	temp := filepath.Join(directoryOf(c), tempDir)
	old := time.Now().Add(-time.Hour)
	for _, name := range []string{"old", "new", "written"} {
		if err := os.WriteFile(filepath.Join(temp, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		if name != "new" {
			if err := os.Chtimes(filepath.Join(temp, name), old, old); err != nil {
				t.Fatal(err)
			}
		}
	}
	f, err := os.Open(filepath.Join(temp, "written"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := lock(f); err != nil {
		t.Fatal(err)
	}
	put(t, repository(t, c), "wal/b", nil)
	var left []string
	entries, err := os.ReadDir(temp)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		left = append(left, entry.Name())
	}
	if diff := cmp.Diff([]string{"new", "written"}, left); diff != "" {
		t.Errorf("temporary files (-want +got):\n%s", diff)
	}
}

func TestDirectoryWriterLeavesNoTemporaryFile(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	put(t, r, "wal/a", nil)
	w, err := r.Create(t.Context(), "wal/b", CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	w.Abort()
	_, err = r.Create(t.Context(), "wal/a", CreateOptions{IfAbsent: true})
	wantError(t, "Create", err, ErrExists)
	entries, err := os.ReadDir(filepath.Join(directoryOf(c), tempDir))
	if err != nil || len(entries) > 0 {
		t.Errorf("remaining objects: %v, %v", entries, err)
	}
}

func TestDirectoryDoesNotFollowLinksToOtherDirectories(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	put(t, r, "wal/a", nil)
	outside := t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "secret.zst"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, filepath.Join(directoryOf(c), "out")); err != nil {
		t.Fatal(err)
	}
	if f, err := r.ReadStored(t.Context(), "out/secret.zst"); err == nil {
		f.Close()
		t.Error("a link out of the repository is followed")
	}
	w, err := r.Create(t.Context(), "out/new", CreateOptions{})
	if err == nil {
		_, err = w.Commit()
	}
	if _, statErr := os.Stat(filepath.Join(outside, "new.zst")); err == nil || statErr == nil {
		t.Errorf("written through a link out of the repository: %v", err)
	}
}

func TestDirectoryWriterSurvivesAConcurrentDeletion(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	stored := put(t, r, "wal/a/x", nil)
	w, err := r.Create(t.Context(), "wal/a/y", CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Delete(t.Context(), stored.Object); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(directoryOf(c), "wal")); err == nil {
		t.Error("an empty directory is left")
	}
	if _, err := w.Write([]byte("y")); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Commit(); err != nil {
		t.Fatal(err)
	}
	if got, err := get(r, "wal/a/y"); err != nil || !bytes.Equal(got, []byte("y")) {
		t.Errorf("reads %q, %v", got, err)
	}
}

func TestConcurrentDeletionsInOneDirectory(t *testing.T) {
	d := &directory{path: directoryOf(inDirectory(t))}
	for range 300 {
		if err := os.MkdirAll(filepath.Join(d.path, "backups", "x"), 0o700); err != nil {
			t.Fatal(err)
		}
		var removals errgroup.Group
		for _, name := range []string{"1", "2", "3", "4"} {
			if err := os.WriteFile(filepath.Join(d.path, "backups", "x", name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"1", "2", "3", "4"} {
			removals.Go(func() error { return d.remove(t.Context(), "backups/x/"+name) })
		}
		if err := removals.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}
