package recovery_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// noScratch checks that a verification has left no files or processes.
func noScratch(t *testing.T, n *pgtest.Node) {
	t.Helper()
	beside, _ := filepath.Glob(n.DataDir() + ".*")
	sockets, _ := filepath.Glob(filepath.Join(n.SocketDir(), ".s.PGSQL.*"))
	own := filepath.Join(n.SocketDir(), ".s.PGSQL."+strconv.Itoa(n.Config.Port))
	sockets = slices.DeleteFunc(sockets, func(path string) bool { return strings.TrimSuffix(path, ".lock") == own })
	if len(beside) != 0 || len(sockets) != 0 {
		t.Errorf("leftover files: %v %v", beside, sockets)
	}
	noTempServer(t, n.DataDir()+".ram-verify/data")
}

func TestVerifyHasItsWALInWALDirAndRemovesIt(t *testing.T) {
	disk := filepath.Join(testenv.TempDir(t), "wal")
	n := pgtest.New(t, "a", func(c *instance.Config) { c.WALDir = disk })
	if err := n.SystemUser().MakeDir(disk); err != nil {
		t.Fatal(err)
	}
	pgtest.DieAt(t, pgtest.RamdTask{Config: n.Plain(), Verify: &recovery.VerifyOptions{}, DieAt: "verifying"})
	interrupted := errors.New("interrupted")
	_, err := n.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: func(_ context.Context, dir string) error {
		link, _ := os.Readlink(filepath.Join(dir, "pg_wal"))
		if found, _ := filepath.Glob(disk + "/*"); !slices.Equal(found, []string{link}) {
			t.Errorf("pg_wal links to %q, and wal_dir has %q", link, found)
		}
		return interrupted
	}})
	pgtest.WantError(t, err, interrupted)
	if found, _ := filepath.Glob(disk + "/*"); len(found) > 0 {
		t.Errorf("wal_dir still has %q", found)
	}
}

func TestVerifyChecksAllPagesAndIndexesWhileServerRuns(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT n, 'row ' || n AS s FROM generate_series(1, 5000) n")
	w.SQL(t, "CREATE INDEX t_lower ON public.t (lower(s))")
	w.SQL(t, "CREATE DATABASE \"with space\"")
	w.SQL(t, "CREATE DATABASE broken")
	w.SQL(t, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'broken'") // as an interrupted DROP DATABASE leaves it
	w.BackUp(t)
	w.SQL(t, "INSERT INTO public.t VALUES (0)")
	w.AwaitArchive(t)
	id := pgtest.Inspect(t, w.Node).SystemID

	var phases []string
	o := recovery.VerifyOptions{Fetch: w.Fetch, SystemID: id}
	o.Progress = func(p recovery.RecoveryProgress) {
		if len(phases) == 0 || phases[len(phases)-1] != p.Phase {
			phases = append(phases, p.Phase)
		}
	}
	got, err := w.Recovery.Verify(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	want := recovery.Checked{Checksums: true, Databases: 3}
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(recovery.Checked{}, "Recovered", "Pages", "Files", "Indexes")); diff != "" {
		t.Error(diff)
	}
	if got.Timeline != 2 || got.LSN == 0 || got.Pages < 2000 || got.Files < 500 || got.Indexes < 300 {
		t.Errorf("got %+v, want timeline 2 and at least 2000 pages, 500 files and 300 indexes", got)
	}
	if diff := cmp.Diff([]string{recovery.PhaseFetch, recovery.PhaseRecover, recovery.PhasePages, recovery.PhaseIndexes}, phases); diff != "" {
		t.Error(diff)
	}
	noScratch(t, w.Node)

	t.Run("beyond the end of the backup, with an archive", func(t *testing.T) {
		o := recovery.VerifyOptions{Fetch: w.Fetch, RecoveryOptions: recovery.RecoveryOptions{
			Target: recovery.Target{Kind: recovery.TargetLatest}, RestoreCommand: w.RestoreCommand(),
		}}
		further, err := w.Recovery.Verify(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		if further.LSN <= got.LSN || further.Time.IsZero() || further.Indexes == 0 {
			t.Errorf("got %+v, want a later LSN, a commit time and checked indexes", further)
		}
	})
	t.Run("with more buffers than the kernel grants", func(t *testing.T) {
		if mode, _ := os.ReadFile("/proc/sys/vm/overcommit_memory"); string(mode) == "1\n" {
			t.Skip("optional: this kernel grants any amount")
		}
		o := recovery.VerifyOptions{Fetch: w.Fetch}
		o.Buffers = func() pg.Bytes { return 7 * pg.TB }
		if _, err := w.Recovery.Verify(t.Context(), o); err != nil {
			t.Error(err)
		}
	})
	t.Run("backup of another cluster", func(t *testing.T) {
		_, err := w.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch, SystemID: id + 1})
		pgtest.WantError(t, err, datadir.ErrWrongSystem)
		noScratch(t, w.Node)
	})
	t.Run("canceled", func(t *testing.T) {
		for _, phase := range []string{recovery.PhaseFetch, recovery.PhaseRecover, recovery.PhasePages, recovery.PhaseIndexes} {
			t.Run(phase, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				o := recovery.VerifyOptions{SystemID: id}
				o.Fetch = func(ctx context.Context, dir string) error {
					return errors.Join(w.Fetch(ctx, dir), ctx.Err())
				}
				o.Progress = func(p recovery.RecoveryProgress) {
					if p.Phase == phase {
						cancel()
					}
				}
				_, err := w.Recovery.Verify(ctx, o)
				pgtest.WantError(t, err, context.Canceled)
				noScratch(t, w.Node)
			})
		}
	})
	t.Run("only one at a time", func(t *testing.T) {
		o := recovery.VerifyOptions{Fetch: func(ctx context.Context, _ string) error {
			_, err := w.Recovery.Verify(ctx, recovery.VerifyOptions{Fetch: w.Fetch})
			return err
		}}
		_, err := w.Recovery.Verify(t.Context(), o)
		pgtest.WantError(t, err, recovery.ErrScratchBusy, "wait for it or cancel it")
		noScratch(t, w.Node)
	})
	t.Run("unrelated files are not removed", func(t *testing.T) {
		dir := filepath.Join(w.Dir, "precious")
		if err := os.MkdirAll(filepath.Join(dir, "photos"), 0o755); err != nil {
			t.Fatal(err)
		}
		_, err := w.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch, Dir: dir})
		pgtest.WantError(t, err, nil, "already exists and was not created for node", "move it away")
		if _, err := os.Stat(filepath.Join(dir, "photos")); err != nil {
			t.Error(err)
		}
	})
	t.Run("tablespace outside the scratch directory", func(t *testing.T) {
		o := recovery.VerifyOptions{Fetch: func(ctx context.Context, dir string) error {
			return errors.Join(w.Fetch(ctx, dir), os.Symlink(w.Dir, filepath.Join(dir, "pg_tblspc", "16400")))
		}}
		_, err := w.Recovery.Verify(t.Context(), o)
		pgtest.WantError(t, err, nil, "tablespace 16400", "outside", "nothing was started")
		noScratch(t, w.Node)
	})
	if got := pgtest.Probe(t, w.Node); got.Recovery {
		t.Error("the node's own server is in recovery")
	}
}

func TestVerifyNamesDamagedPages(t *testing.T) {
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT n FROM generate_series(1, 5000) n")
	file := w.SQL(t, "SELECT pg_relation_filepath('public.t')")
	w.BackUp(t)
	flip(t, filepath.Join(w.Backup, file), 3*8192+4000)
	flip(t, filepath.Join(w.Backup, file), 7*8192+4000)
	b := pgtest.New(t, "b")
	checked, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch})
	pgtest.WantError(t, err, recovery.ErrPageChecksums, "2 pages", file+" block 3, "+file+" block 7")
	if checked.LSN == 0 || checked.Timeline != 2 {
		t.Errorf("the result lacks the position reached: %+v", checked)
	}
	noScratch(t, b)
}

func TestVerifyFindsADatabaseWithoutFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE DATABASE lost")
	dir := filepath.Join("base", w.SQL(t, "SELECT oid::text FROM pg_database WHERE datname = 'lost'"))
	w.BackUp(t)
	b := pgtest.New(t, "b")
	// This is the result of replay if the source of a copied database is missing.
	fetch := func(ctx context.Context, data string) error {
		path := filepath.Join(data, dir)
		return errors.Join(w.Fetch(ctx, data), os.RemoveAll(path), b.SystemUser().MakeDir(path))
	}
	_, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: fetch})
	pgtest.WantError(t, err, recovery.ErrMissingFiles, dir, "SQLSTATE 22023")
	noScratch(t, b)
}

// flip changes one byte of a file.
func flip(t *testing.T, path string, offset int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, offset); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0x55
	if _, err := f.WriteAt(b, offset); err != nil {
		t.Fatal(err)
	}
}

func TestVerifyNamesDamagedIndexes(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT n FROM generate_series(1, 5000) n")
	w.SQL(t, "CREATE INDEX damaged ON public.t (n)")
	// The function is declared immutable but returns other values now, so the entries of the
	// index do not match the table. All page checksums are correct.
	w.SQL(t, "CREATE FUNCTION public.f(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n'")
	w.SQL(t, "CREATE INDEX outdated ON public.t (public.f(n))")
	w.SQL(t, "CREATE OR REPLACE FUNCTION public.f(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT -n'")
	w.BackUp(t)
	b := pgtest.New(t, "b")
	checked, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch})
	pgtest.WantError(t, err, recovery.ErrCorrupt, "1 index:", "database postgres, index public.outdated", "lacks matching index tuple")
	if checked.Pages == 0 || checked.Indexes == 0 {
		t.Errorf("got %+v, want some checked pages and indexes", checked)
	}
	noScratch(t, b)
}

func TestVerifyReportsDisabledChecksums(t *testing.T) {
	w := pgtest.NewArchivedPrimary(t)
	w.MustStop(t)
	if err := w.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--disable", "--no-sync", "-D", w.DataDir()}}); err != nil {
		t.Fatal(err)
	}
	w.MustStart(t)
	w.BackUp(t)
	var messages strings.Builder
	b := pgtest.New(t, "b", func(c *instance.Config) { c.Logger = zerolog.New(&messages) })
	checked, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch})
	if err != nil || checked.Checksums || checked.Pages != 0 {
		t.Errorf("Verify returned %+v, %v; want success without checked pages", checked, err)
	}
	if !strings.Contains(messages.String(), "data checksums are off") {
		t.Errorf("the log is %q, want a warning that checksums are off", messages.String())
	}
}

var errNotFetched = errors.New("not fetched")

// beginVerify runs a verification that fails with errNotFetched once it has a scratch directory.
func beginVerify(t *testing.T, n *pgtest.Node) error {
	fetch := func(context.Context, string) error { return errNotFetched }
	_, err := n.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: fetch})
	return err
}

func TestKilledVerificationIsCleanedUp(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.BackUp(t)
	for _, step := range []string{"scratch directory locked", "verifying", "fetched", "promoted", "recovered"} {
		t.Run(step, func(t *testing.T) {
			b := pgtest.New(t, "b")
			pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Verify: &recovery.VerifyOptions{}, Backup: w.Backup, DieAt: step})
			if step == "fetched" {
				if _, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch}); err != nil {
					t.Error(err)
				}
			} else {
				pgtest.WantError(t, beginVerify(t, b), errNotFetched)
			}
			noScratch(t, b)
		})
	}
	t.Run("during replay", func(t *testing.T) {
		b := pgtest.New(t, "b")
		slow := &recovery.VerifyOptions{RecoveryOptions: recovery.RecoveryOptions{Target: recovery.Target{Kind: recovery.TargetLatest}, RestoreCommand: "sleep 60"}}
		cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: b.Plain(), Verify: slow, Backup: w.Backup})
		data := b.DataDir() + ".ram-verify/data"
		pgtest.WaitFor(t, "the recovery", func() bool {
			found, err := guard.Processes(data)
			return err == nil && len(found) >= 2
		})
		pgtest.WantError(t, beginVerify(t, b), recovery.ErrScratchBusy)
		if removed, err := b.Recovery.RemoveAbandonedScratch(t.Context()); removed || err != nil {
			t.Errorf("a directory that is in use was removed: %t, %v", removed, err)
		}
		if found, _ := guard.Processes(data); len(found) == 0 {
			t.Error("the processes of a running verification were killed")
		}
		pgtest.Kill(t, cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		if removed, err := b.Recovery.RemoveAbandonedScratch(t.Context()); !removed || err != nil {
			t.Errorf("the abandoned directory was not removed: %v", err)
		}
		noScratch(t, b)
	})
}

func TestTemporaryServerIsIsolated(t *testing.T) {
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "ALTER SYSTEM SET listen_addresses = '127.0.0.1'")
	w.SQL(t, "ALTER SYSTEM SET archive_command = 'touch "+w.Archive+"/mine'")
	w.BackUp(t)
	w.MustStop(t)
	b := pgtest.New(t, "b")
	seen := 0
	o := recovery.VerifyOptions{Fetch: w.Fetch}
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase != recovery.PhaseIndexes || p.Total == 0 || seen > 0 {
			return
		}
		seen++
		text, err := os.ReadFile(b.DataDir() + ".ram-verify/data/postmaster.pid")
		if err != nil {
			t.Error(err)
		}
		file, err := pg.ParsePostmasterPID(string(text))
		if err != nil || file.ListenAddr != "" || file.SocketDir != b.SocketDir() {
			t.Errorf("postmaster.pid is %+v, %v; want only a socket in the node's socket directory", file, err)
		}
	}
	if _, err := b.Recovery.Verify(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(w.Archive, "mine")); err == nil {
		t.Error("the temporary server has archived WAL")
	}
	if seen == 0 {
		t.Error("the server was not inspected")
	}
}

func TestVerifyIgnoresTheLocksOfPreparedTransactions(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t, "max_prepared_transactions = 2")
	w.SQL(t, "CREATE TABLE public.t (n int PRIMARY KEY)")
	conn, err := w.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), "BEGIN; LOCK public.t; PREPARE TRANSACTION 'forgotten'"); err != nil {
		t.Fatal(err)
	}
	w.BackUp(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if got, err := w.Recovery.Verify(ctx, recovery.VerifyOptions{Fetch: w.Fetch}); err != nil || got.Databases == 0 {
		t.Errorf("got %+v, %v", got, err)
	}
}

// A standby that missed the WAL after a segment switch would promise less than it has confirmed (S2).
func TestTheEndOfWALIsFoundAfterTheSwitchOfALargeSegment(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t, "min_wal_size = '128MB'")
	w.MustStop(t)
	resize := program.Command{Program: "pg_resetwal", Args: []string{"--wal-segsize=64", w.DataDir()}}
	if err := w.Programs.Run(t.Context(), resize); err != nil {
		t.Fatal(err)
	}
	w.MustStart(t)
	known := w.LSN(t, "pg_current_wal_flush_lsn()")
	w.LSN(t, "pg_switch_wal()")
	w.SQL(t, "CREATE TABLE public.t (n int)")
	committed := w.LSN(t, "pg_current_wal_flush_lsn()")
	reader, err := w.Data.WAL.Open(t.Context(), known)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if end := pg.WALEndAfter(reader, known); end < committed {
		t.Errorf("the WAL after %s ends at %s, before the commit at %s", known, end, committed)
	}
}
