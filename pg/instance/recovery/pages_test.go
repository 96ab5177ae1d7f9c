package recovery_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestVerifyIgnoresFilesThatAreNoRelations(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT n FROM generate_series(1, 5000) n")
	file := w.SQL(t, "SELECT pg_relation_filepath('public.t')")
	w.BackUp(t)
	database := filepath.Dir(file)
	for name, size := range map[string]int{
		database + "/pgrn": 8192, database + "/pgrn.0000100": 16384, database + "/pgrn.conf": 100, file + ".bak": 8192,
		file + ".0": 8192, database + "/extension/123": 8192, "base/notes": 10, "global/extension": 8192,
	} {
		path := filepath.Join(w.Backup, name)
		err := w.Programs.User.Do(func() error {
			return errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, bytes.Repeat([]byte{1}, size), 0o600))
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	var messages strings.Builder
	b := pgtest.New(t, "b", func(c *instance.Config) { c.Logger = zerolog.New(&messages) })
	o := recovery.VerifyOptions{Fetch: w.Fetch}
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase != recovery.PhaseIndexes || p.Done != 0 {
			return
		}
		if _, err := os.Stat(filepath.Join(b.DataDir()+".ram-verify/data", database, "pgrn")); err != nil {
			t.Errorf("the check of the indexes lacks a file: %v", err)
		}
	}
	if checked, err := b.Recovery.Verify(t.Context(), o); err != nil || checked.Pages < 2000 {
		t.Errorf("Verify returned %+v, %v; want at least 2000 pages and no error", checked, err)
	}

	t.Run("a damaged relation among them is found", func(t *testing.T) {
		flip(t, filepath.Join(w.Backup, file), 3*8192+4000)
		_, err := b.Recovery.Verify(t.Context(), o)
		pgtest.WantError(t, err, recovery.ErrPageChecksums, "1 pages", file+" block 3")
	})
	t.Run("enabling checksums is not advised", func(t *testing.T) {
		// pg_checksums needs a clean shutdown.
		w.MustStop(t)
		if err := w.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--disable", w.DataDir()}}); err != nil {
			t.Fatal(err)
		}
		as := w.Programs.User
		if err := errors.Join(os.RemoveAll(w.Backup), as.MakeDir(w.Backup), as.WriteFile(filepath.Join(w.DataDir(), database, "pgrn"), nil)); err != nil {
			t.Fatal(err)
		}
		w.MustStart(t)
		w.BackUp(t)
		if _, err := b.Recovery.Verify(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		if log := messages.String(); strings.Contains(log, "--enable") || !strings.Contains(log, database+"/pgrn") {
			t.Errorf("the log is %q, want the name of the file, and no advice to enable checksums", log)
		}
	})
}
