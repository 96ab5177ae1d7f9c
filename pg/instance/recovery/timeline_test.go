package recovery_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRestoreFollowsTargetTimeline(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t (n int)")
	w.BackUp(t)
	w.SQL(t, "INSERT INTO public.t VALUES (1)")
	fork := w.LSN(t, "pg_create_restore_point('fork')")
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	w.AwaitArchive(t)
	w.MustStop(t)

	// A second timeline begins at the restore point, and goes into the same archive.
	b := &pgtest.ArchivedPrimary{Node: pgtest.New(t, "b"), Archive: w.Archive, Backup: w.Backup}
	o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetName, Name: "fork"})
	o.Files = pgtest.Files("archive_mode = on", "archive_command = 'cp %p "+w.Archive+"/%f'")
	if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	b.MustStart(t)
	b.SQL(t, "INSERT INTO public.t VALUES (3)")
	b.AwaitArchive(t)
	b.MustStop(t)

	for name, test := range map[string]struct {
		target recovery.Target
		rows   string
		from   pg.LSN
	}{
		"latest":                 {recovery.Target{}, "1 3", fork},
		"timeline 1":             {recovery.Target{Timeline: 1}, "1 2", fork},
		"timeline 2":             {recovery.Target{Timeline: 2}, "1 3", fork},
		"timeline of the backup": {recovery.Target{Kind: recovery.TargetImmediate}, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, "c")
			done, err := c.Recovery.Restore(t.Context(), w.RestoreOptions(test.target))
			if err != nil {
				t.Fatal(err)
			}
			// The number must be one that the archive does not contain.
			if done.Timeline != 3 || done.LSN < test.from {
				t.Errorf("recovered to %s on timeline %d", done.LSN, done.Timeline)
			}
			c.MustStart(t)
			if got := pgtest.Rows(t, c); got != test.rows {
				t.Errorf("rows %q, want %q", got, test.rows)
			}
		})
	}
	t.Run("MinTimeline skips timeline numbers", func(t *testing.T) {
		c := &pgtest.ArchivedPrimary{Node: pgtest.New(t, "c"), Archive: w.Archive, Backup: w.Backup}
		o := w.RestoreOptions(recovery.Target{Timeline: 1})
		o.MinTimeline = 6
		o.Files = pgtest.Files("archive_mode = on", "archive_command = 'cp %p "+w.Archive+"/%f'")
		if done, err := c.Recovery.Restore(t.Context(), o); err != nil || done.Timeline != 6 {
			t.Fatalf("Restore returned %+v, %v; want timeline 6", done, err)
		}
		c.MustStart(t)
		c.SQL(t, "INSERT INTO public.t VALUES (4)")
		c.AwaitArchive(t)
		for name, want := range map[string]bool{"00000003.history": true, "00000004.history": false, "00000005.history": false, "00000006.history": true} {
			_, err := os.Stat(filepath.Join(w.Archive, name))
			if (err == nil) != want {
				t.Errorf("Stat of %s returned %v, want only the history of timelines 3 and 6 in the archive", name, err)
			}
		}
		d := pgtest.New(t, "d")
		if _, err := d.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{Timeline: 6})); err != nil {
			t.Fatal(err)
		}
		d.MustStart(t)
		if got := pgtest.Rows(t, d); got != "1 2 4" {
			t.Errorf("got rows %q, want 1, 2 and 4", got)
		}
	})
	t.Run("a timeline that does not exist", func(t *testing.T) {
		c := pgtest.New(t, "c")
		_, err := c.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{Timeline: 7}))
		pgtest.WantError(t, err, nil, "recovery target timeline 7 does not exist")
		wantAbsent(t, c)
	})
}
