package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// fetched restores a backup and returns the contents of the data directory and the tablespace.
func fetched(t *testing.T, o Options) map[string]string {
	t.Helper()
	var done, total pg.Bytes
	o.Progress = func(d, all pg.Bytes) { done, total = d, all }
	if err := Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if done != total || total == 0 {
		t.Errorf("progress ended with %d of %d", done, total)
	}
	files := tree(t, o.Dir)
	for name, content := range tree(t, files["pg_tblspc/16400"]) {
		files["tablespace/"+name] = content
	}
	delete(files, "pg_tblspc/16400")
	return files
}

func TestSelectLeavesFilesOut(t *testing.T) {
	r, e, _ := store(t, backup.Config{Compression: "none"}, sample())
	o := options(t, r, e)
	o.Select = func(path string, _ int64) Choice {
		return map[string]Choice{"base/5/1259": Omit}[path]
	}
	got := fetched(t, o)
	if _, found := got["base/5/1259"]; found || got["PG_VERSION"] != "15\n" {
		t.Errorf("restored %q", got)
	}
}

func TestAFileAmongTheTablespacesIsNotRestored(t *testing.T) {
	r, e, _ := store(t, backup.Config{Compression: "none"}, append(sample(), item{"pg_tblspc/README", "x"}))
	if got, found := fetched(t, options(t, r, e))["pg_tblspc/README"]; found {
		t.Errorf("it was restored with the content %q", got)
	}
}

func TestInvalidMapIsRejectedBeforeAnythingIsCreated(t *testing.T) {
	for wantErr, items := range map[string][]item{
		"is in a tablespace":                   append(sample(), item{"pg_tblspc/16400/10-own.conf", "x"}),
		"WAL segment 000000010000000000000001": sampleWithout(walSegment(1).name),
		"WAL segment 000000010000000000000002": sampleWithout(walSegment(2).name),
		"has 1 bytes instead of":               append(sampleWithout(walSegment(2).name), item{walSegment(2).name, "x"}),
		"has no PG_VERSION":                    sampleWithout("PG_VERSION"),
		"has no global/pg_control":             sampleWithout("global/pg_control"),
	} {
		r, e, _ := store(t, backup.Config{}, items)
		o := options(t, r, e)
		wantError(t, CheckLayout(t.Context(), r, o.Entry), backup.ErrDamaged, wantErr)
		wantError(t, Check(t.Context(), r, o.Entry), backup.ErrDamaged, wantErr)
		wantError(t, Fetch(t.Context(), o), backup.ErrDamaged, wantErr)
		if created := tree(t, o.Dir); len(created) > 0 {
			t.Errorf("created %v", created)
		}
	}
}

func TestDamageIsRecordedForAllBackupsThatShareAnObject(t *testing.T) {
	r, first, dir := store(t, backup.Config{}, sample())
	second := addBackup(t, r, "20260104T020000Z-nightly", &first, sample())
	separate := addBackup(t, r, "20260105T020000Z-full", nil, sample())
	list, err := r.Packs(t.Context(), second)
	if err != nil {
		t.Fatal(err)
	}
	changed, missing := list.Packs[0].Data.Object, list.Packs[1].Index.Object
	err = change(filepath.Join(dir, changed), func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	if err := errors.Join(err, r.Delete(t.Context(), missing)); err != nil {
		t.Fatal(err)
	}
	damage, found := errors.AsType[*DamageError](CheckStored(t.Context(), r, second, CheckOptions{}))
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
	next := addBackup(t, r, "20260106T020000Z-nightly", &second, sample())
	if err := CheckStored(t.Context(), r, next, CheckOptions{}); err != nil || next.Parent != second.ID {
		t.Errorf("the next backup has the parent %q: %v", next.Parent, err)
	}
}

func TestTheErrorOfABackupNamesOnlyItsOwnDamage(t *testing.T) {
	r, first, _ := store(t, backup.Config{}, sample())
	second := addBackup(t, r, "20260105T020000Z-full", nil, sample())
	var damage DamageError
	want := map[string]string{}
	for _, e := range []backup.Entry{first, second} {
		list, err := r.Packs(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		object := list.Packs[0].Data.Object
		want[e.ID] = object + " is missing"
		damage.Add(object, errors.New(want[e.ID]))
	}
	if err := damage.Record(t.Context(), r, backup.Verification{Node: "a"}); err != nil {
		t.Fatal(err)
	}
	for id, text := range want {
		if e, err := r.Backup(t.Context(), id); err != nil || e.Verification == nil || e.Verification.Error != text {
			t.Errorf("backup %s has the verification %+v, %v; want the error %q", id, e.Verification, err, text)
		}
	}
}

func TestTheCheckOfStoredObjectsPacesAllItsReads(t *testing.T) {
	r, e, _ := store(t, backup.Config{}, sample())
	var paced atomic.Int64
	var total pg.Bytes
	err := CheckStored(t.Context(), r, e, CheckOptions{
		Progress: func(_, all pg.Bytes) { total = all },
		Pace: func(_ context.Context, bytes int) error {
			paced.Add(int64(bytes))
			return nil
		},
	})
	if err != nil || total == 0 || paced.Load() != int64(total) {
		t.Errorf("%d of %d bytes were paced: %v", paced.Load(), total, err)
	}
}

func TestAFetchWritesItsBacklogBackOnRequest(t *testing.T) {
	large := item{name: "base/5/16500", content: strings.Repeat("p", backlogBytes+paceBytes)}
	r, e, _ := store(t, backup.Config{}, append(sample(), large))
	o := options(t, r, e)
	requests := 0
	o.NeedsWriteBack = func() bool {
		requests++
		return true
	}
	fetched(t, o)
	if requests != 1 {
		t.Errorf("%d requests, want 1", requests)
	}
	if content, err := os.ReadFile(filepath.Join(o.Dir, large.name)); string(content) != large.content {
		t.Errorf("the restored file differs from the backup (error: %v)", err)
	}
}
