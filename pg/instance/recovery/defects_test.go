package recovery_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRestoreIsNotAffectedByKnownDefects(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.BackUp(t)
	w.SQL(t, "CREATE UNLOGGED TABLE public.cache (id serial)")
	w.AwaitArchive(t)

	t.Run("an unlogged sequence that was created after the backup is usable", func(t *testing.T) {
		b := pgtest.New(t, "b")
		if _, err := b.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{})); err != nil {
			t.Fatal(err)
		}
		if id := b.MustStart(t).SQL(t, "INSERT INTO public.cache DEFAULT VALUES RETURNING id"); id != "1" {
			t.Errorf("the sequence returns %s, want 1", id)
		}
	})
	t.Run("the backup's copies of the files that ram replaces are not used", func(t *testing.T) {
		b, o := pgtest.New(t, "b"), w.RestoreOptions(recovery.Target{})
		o.Fetch = func(ctx context.Context, dir string) error {
			err := w.Fetch(ctx, dir)
			for _, name := range []string{
				"postgresql.conf", datadir.ManagedConf, datadir.AutoConf, "pg_hba.conf", "pg_ident.conf", datadir.MarkerFile,
			} {
				if err == nil {
					err = os.WriteFile(filepath.Join(dir, name), []byte("work_mem = '4"), 0o600)
				}
			}
			return err
		}
		if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		if got, err := b.Data.Conf.Read(); err != nil || got != o.Files {
			t.Errorf("configuration: %v: %s", err, cmp.Diff(o.Files, got))
		}
		if generation := pgtest.Inspect(t, b).Generation; generation != o.Generation {
			t.Errorf("the marker has generation %d, want %d", generation, o.Generation)
		}
	})
}
