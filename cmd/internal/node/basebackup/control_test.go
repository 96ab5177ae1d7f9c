package basebackup_test

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/pgtest"
)

// A backup reads pg_control last, and cannot get that far during its progress callback.
func TestBackupHasValidControlFile(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := newFixture(t, 17)
	r, torn := f.request(t, f.primary), false
	r.Options.Progress = func(done, _ pg.Bytes) {
		if !torn && done > 0 {
			torn = f.primary.TearControlFile() == nil
		}
	}
	if _, err := r.Take(t.Context()); !errors.Is(err, pg.ErrControlDamaged) {
		t.Fatalf("a backup with a damaged control file returned %v", err)
	}
	f.exec(t, "CHECKPOINT") // rewrites the file
	e := backUp(t, r, backup.MethodFull, "")
	restored := pgtest.New(t, "restored", pgtest.WithVersion(t, 17))
	if err := restored.Programs.User.MakeDir(restored.DataDir()); err != nil {
		t.Fatal(err)
	}
	o := restore.Options{Repository: f.repository, Entry: e, Dir: restored.DataDir(), User: restored.SystemUser()}
	if err := restore.Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if _, err := restored.Data.Control.Read(t.Context()); err != nil {
		t.Error(err)
	}
}
