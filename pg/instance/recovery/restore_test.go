package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRestoreEndsExactlyAtItsTarget(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t (n int)")
	early := w.At(t)
	w.BackUp(t)
	ended := w.At(t)
	w.SQL(t, "INSERT INTO public.t VALUES (1)")
	between := w.At(t)
	w.SQL(t, "INSERT INTO public.t VALUES (2)")
	second := w.LSN(t, "pg_current_wal_insert_lsn()")
	point := w.LSN(t, "pg_create_restore_point('before the third')")
	w.SQL(t, "INSERT INTO public.t VALUES (3)")
	before := w.At(t)
	w.AwaitArchive(t)
	end := w.LSN(t, "pg_current_wal_lsn()")
	segment := w.LSN(t, "('0/' || to_hex(pg_size_bytes(current_setting('wal_segment_size'))))::pg_lsn")

	for name, test := range map[string]struct {
		target recovery.Target
		rows   string
		// The recovery must end between from and to.
		from, to pg.LSN
	}{
		"latest":                        {recovery.Target{}, "1 2 3", second, end},
		"time between two transactions": {recovery.Target{Kind: recovery.TargetTime, Time: between}, "1", 0, second},
		"LSN, inclusive":                {recovery.Target{Kind: recovery.TargetLSN, LSN: second, Inclusive: true}, "1 2", second, point},
		"LSN":                           {recovery.Target{Kind: recovery.TargetLSN, LSN: second}, "1 2", second, second},
		"LSN at the end of the archive": {recovery.Target{Kind: recovery.TargetLSN, LSN: end / segment * segment, Inclusive: true}, "1 2 3", second, end},
		"restore point":                 {recovery.Target{Kind: recovery.TargetName, Name: "before the third"}, "1 2", point, point},
		"end of the backup":             {recovery.Target{Kind: recovery.TargetImmediate}, "", 0, second},
		"LSN on an explicit timeline":   {recovery.Target{Kind: recovery.TargetLSN, LSN: second, Timeline: 1}, "1 2", second, second},
	} {
		t.Run(name, func(t *testing.T) {
			b := pgtest.New(t, "b")
			o := w.RestoreOptions(test.target)
			if test.target.Kind == recovery.TargetImmediate {
				o.RestoreCommand = "" // needs no archive
			}
			var phases []string
			o.Progress = func(p recovery.RecoveryProgress) {
				if len(phases) == 0 || phases[len(phases)-1] != p.Phase {
					phases = append(phases, p.Phase)
				}
			}
			done, err := b.Recovery.Restore(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			if done.Timeline != 2 || done.LSN < test.from || done.LSN > test.to {
				t.Errorf("recovered to %s on timeline %d, want %s to %s on 2", done.LSN, done.Timeline, test.from, test.to)
			}
			if (test.rows == "") != done.Time.IsZero() || done.Time.After(before) || !done.Time.IsZero() && done.Time.Before(early) {
				t.Errorf("the last commit was at %s", done.Time)
			}
			if diff := cmp.Diff([]string{recovery.PhaseFetch, recovery.PhaseRecover, recovery.PhaseFlush}, phases); diff != "" {
				t.Error(diff)
			}
			restored := pgtest.Inspect(t, b)
			want := pg.DataDirectory{State: pg.DirCluster, Version: b.Config.Major, SystemID: pgtest.Inspect(t, w.Node).SystemID, Timeline: 2, ControlState: "shut down", Generation: 2}
			want.SegmentSize = 4 * pg.MB
			want.Restored.LastCommit = done.Time
			if diff := cmp.Diff(want, restored, cmpopts.IgnoreFields(pg.DataDirectory{}, "Checkpoint", "StandbyMinimum")); diff != "" {
				t.Error(diff)
			}
			if !atMost(restored.StandbyMinimum, pgtest.Inspect(t, w.Node).StandbyMinimum) {
				t.Errorf("standbys would need %+v, more than those of the original primary", restored.StandbyMinimum)
			}
			if got, err := b.Data.Conf.Read(); err != nil || got != o.Files {
				t.Errorf("configuration: %v: %s", err, cmp.Diff(o.Files, got))
			}
			pgtest.NoLeftovers(t, b)
			again, err := b.Recovery.Restore(t.Context(), recovery.RestoreOptions{Generation: 2})
			if diff := cmp.Diff(done, again); diff != "" || err != nil {
				t.Errorf("a repeated restore: %v %s", err, diff)
			}
			b.MustStart(t)
			if got := pgtest.Rows(t, b); got != test.rows {
				t.Errorf("got rows %q, want %q", got, test.rows)
			}
		})
	}

	t.Run("target that is not in the archive", func(t *testing.T) {
		for name, target := range map[string]recovery.Target{
			"time":          {Kind: recovery.TargetTime, Time: before.Add(time.Hour)},
			"LSN":           {Kind: recovery.TargetLSN, LSN: end + 1<<30},
			"restore point": {Kind: recovery.TargetName, Name: "never created"},
		} {
			t.Run(name, func(t *testing.T) {
				b := pgtest.New(t, "b")
				_, err := b.Recovery.Restore(t.Context(), w.RestoreOptions(target))
				pgtest.WantError(t, err, recovery.ErrTarget, target.String(),
					"the last replayed commit was at "+before.Format("2006-01-02"), "choose an earlier target")
				var missed *recovery.TargetError
				if !errors.As(err, &missed) || missed.Early || missed.Reached.LSN < second ||
					missed.Reached.Time.After(before) || missed.Reached.Time.Before(between) {
					t.Errorf("got %+v, want a TargetError with the last record and commit in the archive", missed)
				}
				wantAbsent(t, b)
			})
		}
	})
	t.Run("target before the end of the backup", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetTime, Time: early})
		o.BackupEnded = ended
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, recovery.ErrTarget, "before the end of the backup", "earlier backup")
		wantAbsent(t, b)
		_, err = b.Recovery.Restore(t.Context(), w.RestoreOptions(recovery.Target{Kind: recovery.TargetLSN, LSN: 1 << 20}))
		pgtest.WantError(t, err, recovery.ErrTarget, "before the end of the backup", "earlier backup")
		wantAbsent(t, b)
	})
	t.Run("recovery that ends before the required position", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.AtLeast = end + 1<<30
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, recovery.ErrTarget, "before "+o.AtLeast.String())
		wantAbsent(t, b)
	})
	t.Run("restore_command that fails with a fatal error", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.RestoreCommand = "exit 200"
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, nil, "could not restore file", "exit code 200")
		wantAbsent(t, b)
	})
	t.Run("new timeline is at least MinTimeline", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetName, Name: "before the third"})
		o.MinTimeline = 5
		done, err := b.Recovery.Restore(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		if done.Timeline != 5 || done.LSN != point || pgtest.Inspect(t, b).Timeline != 5 {
			t.Errorf("recovered to %s on timeline %d", done.LSN, done.Timeline)
		}
		b.MustStart(t)
		if got := pgtest.Rows(t, b); got != "1 2" {
			t.Errorf("got rows %q, want 1 and 2", got)
		}
		t.Run("a standby follows the restored server", func(t *testing.T) {
			if err := b.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
				t.Fatal(err)
			}
			c := pgtest.New(t, "c").MustClone(t, b).MustStart(t)
			pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, c).Receiver.Streaming() })
		})
	})
	t.Run("a restored standby is recovered by the server itself", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.Standby, o.Files = true, pgtest.StandbyFiles(w.Node, "")
		o.Files.Managed += "restore_command = '" + w.RestoreCommand() + "'\n"
		if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		if restored := pgtest.Inspect(t, b); !restored.Standby || !restored.BackupLabel || restored.Generation != 2 {
			t.Errorf("the restored directory is %+v", restored)
		}
		pgtest.NoLeftovers(t, b)
		b.MustStart(t)
		pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
		pgtest.WaitFor(t, "all rows", func() bool { return pgtest.Rows(t, b) == "1 2 3" })
	})
}

// wantAbsent checks that a failed restore has left no files or processes.
func wantAbsent(t *testing.T, n *pgtest.Node) {
	t.Helper()
	if got := pgtest.Inspect(t, n).State; got != pg.DirAbsent {
		t.Errorf("the data directory is %s, want absent", got)
	}
	beside, _ := filepath.Glob(n.DataDir() + "*")
	if len(beside) != 0 {
		t.Errorf("leftover files: %v", beside)
	}
	if got := pgtest.Processes(t, n); got != 0 {
		t.Errorf("%d processes remain, want none", got)
	}
}

func TestRestoreErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.BackUp(t)
	id := pgtest.Inspect(t, w.Node).SystemID
	t.Run("backup of another cluster", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.SystemID = id + 1
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, datadir.ErrWrongSystem, "the backup", id.String())
		wantAbsent(t, b)
	})
	t.Run("data directory of another cluster", func(t *testing.T) {
		b := pgtest.New(t, "b")
		if err := b.Init(t.Context(), datadir.InitOptions{Generation: 5, Files: pgtest.Files()}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []pg.SystemID{0, id} {
			o := w.RestoreOptions(recovery.Target{})
			o.SystemID = want
			_, err := b.Recovery.Restore(t.Context(), o)
			pgtest.WantError(t, err, datadir.ErrWrongSystem)
			if got := pgtest.Inspect(t, b); got.Generation != 5 || b.Data.HasReplaced() {
				t.Errorf("generation %d is in place, want 5 and no replaced directory", got.Generation)
			}
		}
	})
	t.Run("running server", func(t *testing.T) {
		o := w.RestoreOptions(recovery.Target{})
		o.Generation = 9
		_, err := w.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, datadir.ErrRunning, "stop it first")
	})
	t.Run("invalid target", func(t *testing.T) {
		for _, target := range []recovery.Target{{Kind: "yesterday"}, {Kind: recovery.TargetTime}, {Kind: recovery.TargetLSN}, {Kind: recovery.TargetName}, {Kind: recovery.TargetName, Name: strings.Repeat("x", 64)}} {
			_, err := pgtest.New(t, "b").Recovery.Restore(t.Context(), w.RestoreOptions(target))
			pgtest.WantError(t, err, nil)
		}
	})
	t.Run("backup of another major version", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.Fetch = func(ctx context.Context, dir string) error {
			if err := w.Fetch(ctx, dir); err != nil {
				return err
			}
			return os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("99\n"), 0o600)
		}
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, nil, "the backup is of PostgreSQL 99", "this node has")
		wantAbsent(t, b)
	})
	t.Run("directory without a backup label", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		o.Fetch = func(ctx context.Context, dir string) error {
			if err := w.Fetch(ctx, dir); err != nil {
				return err
			}
			return os.Remove(filepath.Join(dir, "backup_label"))
		}
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, nil, "no backup_label")
		wantAbsent(t, b)
	})
	t.Run("fetch that fails", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := w.RestoreOptions(recovery.Target{})
		broken := errors.New("part 3 is damaged")
		o.Fetch = func(context.Context, string) error { return broken }
		_, err := b.Recovery.Restore(t.Context(), o)
		pgtest.WantError(t, err, broken)
		wantAbsent(t, b)
	})
	t.Run("canceled while waiting for the archive", func(t *testing.T) {
		b := pgtest.New(t, "b")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		o := w.RestoreOptions(recovery.Target{})
		waiting := filepath.Join(w.Archive, "waiting")
		o.RestoreCommand = "echo $$ > " + waiting + "; exec sleep 600"
		restored := make(chan error, 1)
		go func() {
			_, err := b.Recovery.Restore(ctx, o)
			restored <- err
		}()
		pgtest.WaitFor(t, "the restore_command to begin", func() bool {
			text, _ := os.ReadFile(waiting)
			return len(text) > 1 || len(restored) > 0
		})
		cancel()
		pgtest.WantError(t, <-restored, context.Canceled)
		wantAbsent(t, b)
		text, _ := os.ReadFile(waiting)
		pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		pgtest.WaitFor(t, "the restore_command to end", func() bool { return syscall.Kill(pid, 0) != nil })
	})
}

func TestRestoreKeepsReplacedDirectory(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	w.BackUp(t)
	w.SQL(t, "DELETE FROM public.t")
	w.AwaitArchive(t)
	w.MustStop(t)
	o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetImmediate})
	o.SystemID = pgtest.Inspect(t, w.Node).SystemID
	if _, err := w.Recovery.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if !pgtest.HasGeneration(w.DataDir()+".ram-aside-1", 1) || !pgtest.HasGeneration(w.DataDir(), 2) {
		t.Error("the old directory was not kept, or the new one is not in place")
	}
	w.MustStart(t)
	if got := pgtest.Rows(t, w.Node); got != "1" {
		t.Errorf("got rows %q, want 1", got)
	}
}

// atMost reports whether each value in a is less than or equal to the corresponding value in b.
func atMost(a, b pg.StandbyMinimum) bool {
	for _, name := range []string{"max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_wal_senders", "max_worker_processes"} {
		if a.Of(name) > b.Of(name) {
			return false
		}
	}
	return true
}

func TestRestoreAfterMaxPreparedTransactionsWasRaised(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t (n int)")
	w.BackUp(t)
	w.SQL(t, "ALTER SYSTEM SET max_prepared_transactions = 3")
	w.MustStop(t)
	w.MustStart(t)
	conn, err := w.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, statement := range []string{"BEGIN", "INSERT INTO public.t VALUES (1)", "PREPARE TRANSACTION 'later'"} {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.AwaitArchive(t)

	b := pgtest.New(t, "b")
	o := w.RestoreOptions(recovery.Target{})
	o.Files = pgtest.Files("max_prepared_transactions = 3")
	if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	b.MustStart(t)
	b.SQL(t, "COMMIT PREPARED 'later'")
	if got := pgtest.Rows(t, b); got != "1" {
		t.Errorf("got rows %q, want the row of the prepared transaction", got)
	}
}

func TestRecoveryOfMoreReplicationOriginsThanTheDefault(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	limit := "max_replication_slots"
	if pgtest.Major(t) >= 18 {
		limit = "max_active_replication_origins"
	}
	w := pgtest.NewArchivedPrimary(t, limit+" = 11")
	addOrigins := func(first, last int) {
		w.SQL(t, fmt.Sprintf(`SELECT count(pg_replication_origin_advance('o' || n, '0/1')) FROM generate_series(%d, %d) n
			WHERE pg_replication_origin_create('o' || n) IS NOT NULL`, first, last))
	}
	addOrigins(1, 11)
	w.BackUp(t)
	w.SQL(t, "ALTER SYSTEM SET "+limit+" = 12")
	w.MustStop(t)
	w.MustStart(t)
	addOrigins(12, 12)
	w.AwaitArchive(t)

	b := pgtest.New(t, "b")
	if _, err := b.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch}); err != nil {
		t.Errorf("verify: %v", err)
	}
	o := recovery.StageOptions{
		Operation: 1, Version: 1, Fetch: w.Fetch, Limits: map[string]int64{limit: 11},
		RecoveryOptions: recovery.RecoveryOptions{
			Target: recovery.Target{Timeline: 1}, RestoreCommand: w.RestoreCommand(), MinTimeline: 2,
		},
	}
	_, _, err := b.Recovery.Staged().Promote(t.Context(), o)
	pgtest.WantError(t, err, nil, "with the cluster's settings", limit, "raise the parameter in the spec")
	o.Limits[limit] = 12
	_, branch, err := b.Recovery.Staged().Promote(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	options := recovery.RestoreOptions{Generation: 2, Files: pgtest.Files(limit + " = 12")}
	if err := b.Recovery.Staged().Activate(t.Context(), 1, branch, options); err != nil {
		t.Fatal(err)
	}
	if got := b.MustStart(t).SQL(t, "SELECT count(*) FROM pg_replication_origin_status"); got != "12" {
		t.Errorf("the restored server has %s origins, want 12", got)
	}
}
