package recovery_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRestoreAfterKillDuringReplay(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	w.BackUp(t)
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	w.AwaitArchive(t)
	o := w.RestoreOptions(recovery.Target{})
	b := pgtest.New(t, "b")
	slow := o
	slow.RestoreCommand = "sleep 60"
	cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: b.Plain(), Restore: &slow, Backup: w.Backup})
	pgtest.WaitFor(t, "the recovery", func() bool {
		found, err := guard.Processes(b.BuildData())
		return err == nil && len(found) >= 2
	})
	pgtest.Kill(t, cmd.Process.Pid, syscall.SIGKILL)
	_ = cmd.Wait()
	if got := pgtest.Inspect(t, b).State; got != pg.DirAbsent {
		t.Errorf("the next inspection finds %s", got)
	}
	if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	pgtest.NoLeftovers(t, b)
	noTempServer(t, b.DataDir())
}

// noTempServer waits until no server is using a directory. A server takes a moment to exit after ramd is killed.
func noTempServer(t *testing.T, dir string) {
	t.Helper()
	pgtest.WaitFor(t, "the temporary server to exit", func() bool {
		found, err := guard.Processes(dir)
		return err == nil && len(found) == 0
	})
}

func TestTablespaceOfAnotherDirectoryIsNotWrittenTo(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	w.BackUp(t)
	location := w.WithTablespace(t, "later")
	w.SQL(t, "CREATE TABLE public.u TABLESPACE later AS SELECT 1")
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	w.AwaitArchive(t)

	t.Run("by a verification", func(t *testing.T) {
		o := recovery.VerifyOptions{Fetch: w.Fetch, RecoveryOptions: recovery.RecoveryOptions{Target: recovery.Target{Kind: recovery.TargetLatest}, RestoreCommand: w.RestoreCommand()}}
		_, err := pgtest.New(t, "b").Recovery.Verify(t.Context(), o)
		pgtest.WantError(t, err, nil, "pg_tblspc", "a later backup")
	})
	t.Run("by a restore that keeps the old directory", func(t *testing.T) {
		w.MustStop(t)
		files := listFiles(t, location)
		o := w.RestoreOptions(recovery.Target{})
		_, err := w.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, nil, "pg_tblspc", "a later backup")
		if got := listFiles(t, location); got != files {
			t.Errorf("the files changed from %s to %s", files, got)
		}
		w.MustStart(t)
		if got := w.SQL(t, "SELECT count(*) FROM public.u"); got != "1" {
			t.Errorf("the old server has %s rows, want 1", got)
		}
	})
}

// listFiles returns the paths and modification times of all files.
func listFiles(t *testing.T, dir string) string {
	t.Helper()
	var list strings.Builder
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			list.WriteString(path + " " + info.ModTime().Format(time.RFC3339Nano) + "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list.String()
}

func TestTablespacesOfKilledRestoreAreCleared(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	first := w.WithTablespace(t, "first")
	w.SQL(t, "CREATE TABLE public.t TABLESPACE first AS SELECT 1 AS n")
	second := filepath.Join(filepath.Dir(w.Archive), "second")
	if err := w.Programs.User.MakeDir(second); err != nil {
		t.Fatal(err)
	}
	w.BackUp(t, "--tablespace-mapping="+first+"="+second)
	oid := w.SQL(t, "SELECT oid::text FROM pg_tablespace WHERE spcname = 'first'")

	// Create the state that a killed restore leaves.
	b := pgtest.New(t, "b")
	o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetImmediate})
	pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Restore: &o, Backup: w.Backup, DieAt: "fetched"})
	location := filepath.Join(b.Dir, "tablespace")
	if err := b.Programs.User.MakeDir(location); err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(b.BuildData(), "pg_tblspc", oid)
	if err := os.Remove(link); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(location, link); err != nil {
		t.Fatal(err)
	}
	half := filepath.Join(location, "PG_15_202209061", "5")
	if err := os.MkdirAll(half, 0o700); err != nil {
		t.Fatal(err)
	}
	mine := filepath.Join(location, "keep")
	if err := os.WriteFile(mine, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(half); err == nil {
		t.Error("the files of the killed restore remain")
	}
	if _, err := os.Stat(mine); err != nil {
		t.Error("a file that is not PostgreSQL's was removed")
	}
	b.MustStart(t)
	if got := pgtest.Rows(t, b); got != "1" {
		t.Errorf("got rows %q, want 1", got)
	}
}
