package recovery_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

// reconfigure restarts a primary with further lines in postgresql.conf, and without those of an earlier call.
func reconfigure(t *testing.T, w *pgtest.ArchivedPrimary, settings ...string) {
	t.Helper()
	w.MustStop(t)
	files := pgtest.Files(append(settings, "archive_mode = on", "archive_command = 'cp %p "+w.Archive+"/%f'")...)
	if err := w.Data.Conf.Write(files); err != nil {
		t.Fatal(err)
	}
	w.MustStart(t)
}

func createStandInObjects(t *testing.T, w *pgtest.ArchivedPrimary) {
	t.Helper()
	for _, statement := range pgtest.StandInObjects {
		w.SQL(t, statement)
	}
}

// setValue changes the file of the stand-in, and then commits a transaction.
func setValue(t *testing.T, w *pgtest.ArchivedPrimary, value int) {
	t.Helper()
	w.SQL(t, "SELECT public.standin_set("+strconv.Itoa(value)+")::text || pg_current_xact_id()")
}

func wantValue(t *testing.T, n *pgtest.Node, want string) {
	t.Helper()
	if got := n.SQL(t, "SELECT public.standin_get()::text"); got != want {
		t.Errorf("the file of the library has the value %s, want %s", got, want)
	}
}

// unverified keeps a server before version 17 from taking the file of the stand-in for a damaged relation.
const unverified = "--no-verify-checksums"

// The library is in the backup's configuration, and has been removed from the node's.
func TestRecoveryReplaysTheRecordsOfALibraryUpToItsTarget(t *testing.T) {
	library := pgtest.BuildStandIn(t)
	w := pgtest.NewArchivedPrimary(t, library.Path(), pgtest.StandInPreload)
	createStandInObjects(t, w)
	setValue(t, w, 1)
	reconfigure(t, w, library.Path(), "shared_preload_libraries = 'pg_stat_statements, standin'", "standin.reject_passwords = on")
	w.BackUp(t, unverified)
	setValue(t, w, 2)
	at, lsn := w.At(t), w.LSN(t, "pg_create_restore_point('two')")
	w.SQL(t, "CREATE TABLE public.t ()") // a target time is reached at the next commit
	setValue(t, w, 3)
	w.AwaitArchive(t)
	end := w.LSN(t, "pg_current_wal_lsn()")
	end -= end % pg.LSN(pgtest.Inspect(t, w.Node).SegmentSize)

	for name, test := range map[string]struct {
		target recovery.Target
		want   string
	}{
		"latest":                        {recovery.Target{}, "3"},
		"time":                          {recovery.Target{Kind: recovery.TargetTime, Time: at}, "2"},
		"LSN":                           {recovery.Target{Kind: recovery.TargetLSN, LSN: lsn}, "2"},
		"LSN at the end of the archive": {recovery.Target{Kind: recovery.TargetLSN, LSN: end}, "3"},
		"restore point":                 {recovery.Target{Kind: recovery.TargetName, Name: "two"}, "2"},
		"end of the backup":             {recovery.Target{Kind: recovery.TargetImmediate}, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			// The new password would be rejected by the library.
			b := pgtest.New(t, "b", func(c *instance.Config) { c.SuperuserPassword = "another" })
			o := w.RestoreOptions(test.target)
			o.Files, o.MinTimeline = pgtest.Files(library.Path(), "shared_preload_libraries = 'pg_stat_statements'"), 3
			done, err := b.Recovery.Restore(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			if want := "which the spec does not preload: standin;"; !strings.Contains(done.Warnings, want) {
				t.Errorf("the warnings are %q, want %q", done.Warnings, want)
			}
			wantValue(t, b.MustStart(t), test.want)
			if got := pgtest.Probe(t, b); got.Recovery {
				t.Error("the restored server is in recovery")
			}
		})
	}
	t.Run("a target that is not in the archive", func(t *testing.T) {
		b := pgtest.New(t, "b")
		_, err := b.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{Kind: recovery.TargetTime, Time: at.Add(time.Hour)}))
		pgtest.WantError(t, err, recovery.ErrTarget, "choose an earlier target")
		wantAbsent(t, b)
	})
	t.Run("a staged primary and its standby", func(t *testing.T) {
		a, b := pgtest.New(t, "b"), pgtest.New(t, "c")
		o := recovery.StageOptions{Operation: 1, Version: 1, Fetch: w.Fetch}
		o.Target = recovery.Target{Kind: recovery.TargetLSN, LSN: lsn, Timeline: 1}
		o.RestoreCommand, o.MinTimeline = w.RestoreCommand(), 2
		_, branch, err := a.Recovery.Staged().Promote(t.Context(), o)
		if err := errors.Join(err, b.Recovery.Staged().Replay(t.Context(), o)); err != nil {
			t.Fatal(err)
		}
		if err := follow(t, b, a.Recovery.Staged(), o, branch); err != nil {
			t.Fatal(err)
		}
		for n, isStandby := range map[*pgtest.Node]bool{a: false, b: true} {
			files := pgtest.Files(library.Path())
			files.Standby = isStandby
			if err := n.Recovery.Staged().Activate(t.Context(), 1, branch, recovery.RestoreOptions{Generation: 2, Files: files}); err != nil {
				t.Fatal(err)
			}
			wantValue(t, n.MustStart(t), "2")
		}
	})
	t.Run("the library is not installed", func(t *testing.T) {
		if err := os.Remove(filepath.Join(library.Dir, "standin.so")); err != nil {
			t.Fatal(err)
		}
		b := pgtest.New(t, "b")
		_, err := b.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{}))
		pgtest.WantError(t, err, nil, "resource manager 128", "library standin cannot be loaded", "install the extension")
		wantAbsent(t, b)
		// The backup itself has no record of the library.
		if _, err := b.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{Kind: recovery.TargetImmediate})); err != nil {
			t.Error(err)
		}
	})
}

// The library was added after the backup and has been removed again, so no configuration names it.
func TestRecoveryFindsALibraryThatOnlyTheWALNeeds(t *testing.T) {
	library := pgtest.BuildStandIn(t)
	library.Compile(t, "another", pgtest.StandInManager+1)
	w := pgtest.NewArchivedPrimary(t, library.Path())
	w.BackUp(t)
	reconfigure(t, w, library.Path(), pgtest.StandInPreload)
	createStandInObjects(t, w)
	setValue(t, w, 2)
	reconfigure(t, w, library.Path())
	w.AwaitArchive(t)

	t.Run("restore", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.Files = pgtest.Files(library.Path())
		done, err := b.Recovery.Restore(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		if want := "does not preload: standin;"; !strings.Contains(done.Warnings, want) {
			t.Errorf("the warnings are %q, want %q", done.Warnings, want)
		}
		wantValue(t, b.MustStart(t), "2")
	})
	t.Run("verification", func(t *testing.T) {
		o := recovery.VerifyOptions{Fetch: w.Fetch, ReplayOnly: true}
		o.Target, o.RestoreCommand = recovery.Target{Kind: recovery.TargetLatest}, w.RestoreCommand()
		if _, err := w.Recovery.Verify(t.Context(), o); err != nil {
			t.Error(err)
		}
		noScratch(t, w.Node)
	})
	t.Run("clone", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.Standby, o.Resumable, o.Files = true, "id", pgtest.StandbyFiles(w.Node, "")
		o.Files.Managed += library.Path() + "\nrestore_command = '" + w.RestoreCommand() + "'\n"
		if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		pgtest.NoLeftovers(t, b)
		w.SQL(t, "CREATE TABLE public.later ()")
		b.MustStart(t).AwaitReplay(t, w.Node)
		wantValue(t, b, "2")
	})
}

func TestVerifyChecksAnIndexThatNeedsAPreloadedLibrary(t *testing.T) {
	library := pgtest.BuildStandIn(t)
	w := pgtest.NewArchivedPrimary(t, library.Path(), pgtest.StandInPreload)
	createStandInObjects(t, w)
	w.SQL(t, "CREATE TABLE public.t AS SELECT n FROM generate_series(1, 100) n")
	w.SQL(t, "CREATE INDEX special ON public.t (n public.standin_ops)")
	w.BackUp(t)
	b := pgtest.New(t, "b")
	complete, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch})
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Remove(filepath.Join(library.Dir, "standin.so")); err != nil {
		t.Fatal(err)
	}
	checked, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch})
	pgtest.WantError(t, err, recovery.ErrUnchecked, "1 index:", "public.special", "library standin cannot be loaded", "--node")
	if errors.Is(err, recovery.ErrCorrupt) || checked.Indexes != complete.Indexes-1 {
		t.Errorf("without the library, got %v and %d indexes; want no damage and %d", err, checked.Indexes, complete.Indexes-1)
	}
	noScratch(t, b)
}
