package restore

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// storeMap stores the files of parts as a backup of format 2, with small packs. It copies the WAL positions and the
// tablespaces from template.
func storeMap(t *testing.T, r *backup.Repository, template backup.Entry, id string, parent *backup.Entry, parts []part) backup.Entry {
	t.Helper()
	w, err := blocks.Begin(t.Context(), r, blocks.Options{ID: id, Parent: parent, PackSize: 16 * blocks.Size})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, p := range parts {
		for _, i := range p.items {
			name := path.Clean(i.name)
			if p.tablespace != 0 {
				name = fmt.Sprintf("pg_tblspc/%d/%s", p.tablespace, name)
			}
			switch i.header().Typeflag {
			case tar.TypeDir:
				err = errors.Join(err, w.AddDir(name))
			case tar.TypeReg:
				_, addErr := w.AddFile(name, int64(len(i.content)), strings.NewReader(i.content))
				err = errors.Join(err, addErr)
			}
		}
	}
	if err := errors.Join(err, w.Finish()); err != nil {
		t.Fatal(err)
	}
	e, err := w.Publish(backup.Entry{
		Timeline: template.Timeline, SegmentSize: template.SegmentSize, StartLSN: template.StartLSN, StopLSN: template.StopLSN,
		Tablespaces: template.Tablespaces,
	})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// fetched restores a backup and returns the contents of the data directory and the tablespace.
func fetched(t *testing.T, o Options) map[string]string {
	t.Helper()
	var done, total pg.Bytes
	o.Progress = func(d, all pg.Bytes) { done, total = d, all }
	if err := Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if o.Entry.HasMap() && (done != total || total == 0) {
		t.Errorf("progress ended with %d of %d", done, total)
	}
	files := tree(t, o.Dir)
	for name, content := range tree(t, files["pg_tblspc/16400"]) {
		files["tablespace/"+name] = content
	}
	delete(files, "pg_tblspc/16400")
	return files
}

const laterID, lastID = "20260103T020000Z-nightly", "20260104T020000Z-nightly"

// The repository in testdata was written by the last version of ram that used format 1.
func TestRepositoryOfFormat1RemainsUsable(t *testing.T) {
	dir := tempDir(t)
	key := filepath.Join(dir, "key")
	if err := errors.Join(os.CopyFS(dir, os.DirFS("testdata/format1")), os.Chmod(key, 0o600)); err != nil {
		t.Fatal(err)
	}
	r, err := backup.Open(t.Context(), backup.Config{URL: "file://" + dir + "/repository", KeyFile: key})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	old, err := r.Backup(t.Context(), testID)
	if err != nil || old.Format != 1 || old.Verification == nil || old.Added != old.Stored {
		t.Fatalf("Backup() = %+v, %v; want a verified backup of format 1", old, err)
	}
	next := storeMap(t, r, old, laterID, &old, sample())
	for _, e := range []backup.Entry{old, next} {
		err := errors.Join(CheckLayout(t.Context(), r, e), CheckKey(t.Context(), r, e.ID), CheckStored(t.Context(), r, e, nil))
		if err != nil {
			t.Error(err)
		}
	}
	want := fetched(t, options(t, r, old))
	if want["base/5/2600"] != "later" || want["tablespace/PG_15_202209061/5/16401"] != "moved" {
		t.Errorf("restored %v", want)
	}
	if err := r.DeleteBackup(t.Context(), old.ID); err != nil {
		t.Fatal(err)
	}
	if left, err := r.List(t.Context(), "backups/"+old.ID); err != nil || len(left) > 0 {
		t.Errorf("remaining: %v, %v", left, err)
	}
	if diff := cmp.Diff(want, fetched(t, options(t, r, next))); diff != "" {
		t.Errorf("format 2 differs from format 1: %s", diff)
	}
}

func TestSelectLeavesFilesOut(t *testing.T) {
	r, old, _ := store(t, backup.Config{Compression: "none"}, sample())
	for _, e := range []backup.Entry{old, storeMap(t, r, old, laterID, nil, sample())} {
		o := options(t, r, e)
		o.Select = func(path string, _ int64) Choice {
			return map[string]Choice{"base/5/1259": Omit, "base/5/2600": Sparse}[path]
		}
		got := fetched(t, o)
		if _, found := got["base/5/1259"]; found || got["base/5/2600"] != "\x00\x00\x00\x00\x00" || got["PG_VERSION"] != "15\n" {
			t.Errorf("restored %q", got)
		}
		size, err := DownloadSize(t.Context(), o)
		if saved := e.Stored - int64(size); err != nil || e.HasMap() && saved < 16*blocks.Size {
			t.Errorf("downloads %d of %d bytes, %v", size, e.Stored, err)
		}
	}
}

func TestInvalidMapIsRejectedBeforeAnythingIsCreated(t *testing.T) {
	for wantErr, parts := range map[string][]part{
		"is in a tablespace":                   append(sample(), part{16400, []item{{name: "10-own.conf", content: "x"}}}),
		"WAL segment 000000010000000000000001": sample()[:2],
		"has no PG_VERSION":                    sample()[1:],
	} {
		r, template, _ := store(t, backup.Config{}, nil)
		o := options(t, r, storeMap(t, r, template, laterID, nil, parts))
		wantError(t, CheckLayout(t.Context(), r, o.Entry), backup.ErrDamaged, wantErr)
		wantError(t, Check(t.Context(), r, o.Entry), backup.ErrDamaged, wantErr)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, wantErr)
		if created := tree(t, o.Dir); len(created) > 0 {
			t.Errorf("created %v", created)
		}
	}
}

func TestDamageIsRecordedForAllBackupsThatShareAnObject(t *testing.T) {
	r, template, dir := store(t, backup.Config{}, nil)
	first := storeMap(t, r, template, laterID, nil, sample())
	second := storeMap(t, r, template, lastID, &first, sample())
	separate := storeMap(t, r, template, "20260105T020000Z-full", nil, sample())
	list, err := r.Packs(t.Context(), second)
	if err != nil {
		t.Fatal(err)
	}
	changed, missing := list.Packs[0].Data.Object, list.Packs[1].Index.Object
	err = change(filepath.Join(dir, changed), func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	if err := errors.Join(err, r.Delete(t.Context(), missing)); err != nil {
		t.Fatal(err)
	}
	damage, found := errors.AsType[*DamageError](CheckStored(t.Context(), r, second, nil))
	if !found || !slices.Equal(damage.Objects, []string{changed, missing}) {
		t.Fatalf("got %+v, want the changed pack and the missing index", damage)
	}
	err = damage.Record(t.Context(), r, backup.Verification{Node: "a"})
	wantError(t, errors.Join(err, damage), backup.ErrDamaged, changed, "affected backups: "+first.ID+", "+second.ID+";")
	for id, broken := range map[string]bool{first.ID: true, second.ID: true, separate.ID: false} {
		if e, err := r.Backup(t.Context(), id); err != nil || (e.Verification != nil && e.Verification.Fault == backup.FaultObjects) != broken {
			t.Errorf("backup %s has the verification %+v, %v", id, e.Verification, err)
		}
	}
	next := storeMap(t, r, template, "20260106T020000Z-nightly", &second, sample())
	if err := CheckStored(t.Context(), r, next, nil); err != nil || next.Parent != second.ID {
		t.Errorf("the next backup has the parent %q: %v", next.Parent, err)
	}
}
