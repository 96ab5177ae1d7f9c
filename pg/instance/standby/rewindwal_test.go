package standby_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// dropSpareWAL makes a primary remove all WAL that no slot retains.
func dropSpareWAL(t *testing.T, n *pgtest.Node) {
	t.Helper()
	n.SQL(t, "ALTER SYSTEM SET wal_keep_size = 0")
	n.SQL(t, "SELECT pg_reload_conf()")
	pgtest.WaitFor(t, "the reload", func() bool { return n.SQL(t, "SHOW wal_keep_size") == "0" })
	n.SQL(t, "CHECKPOINT")
	n.SQL(t, "CHECKPOINT")
}

// skipSegments advances a primary by some WAL segments.
func skipSegments(t *testing.T, n *pgtest.Node) {
	t.Helper()
	for range 3 {
		n.SQL(t, "SELECT pg_switch_wal()")
		n.SQL(t, "INSERT INTO public.t VALUES (5)")
	}
}

func TestRewindKeepsTheWALSinceTheLastCommonCheckpoint(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *pgtest.Node){
		"crash recovery would recycle the checkpoint record": skipSegments,
		"pg_rewind would remove the beginning of a spread checkpoint": func(t *testing.T, a *pgtest.Node) {
			a.SQL(t, "CREATE TABLE public.dirty AS SELECT generate_series(1, 20000)")
			// Exceeding max_wal_size begins a checkpoint, whose pace follows the WAL that is written meanwhile.
			a.SQL(t, "ALTER SYSTEM SET max_wal_size = '64MB'")
			a.SQL(t, "SELECT pg_reload_conf()")
			pgtest.WaitFor(t, "a checkpoint that spans segments", func() bool {
				const spans = "SELECT pg_walfile_name(checkpoint_lsn) <> redo_wal_file FROM pg_control_checkpoint()"
				a.SQL(t, "UPDATE public.dirty SET generate_series = 0")
				a.SQL(t, "SELECT pg_switch_wal()")
				return a.SQL(t, "SELECT ("+spans+")::int") == "1"
			})
			a.SQL(t, "INSERT INTO public.t VALUES (5)")
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			dropSpareWAL(t, a)
			write(t, a)
			b.AwaitReplay(t, a)
			b.SQL(t, "SELECT pg_create_physical_replication_slot('ram_b', true)::text")
			// A standby's slot for its primary follows its replay.
			b.SQL(t, "SELECT pg_replication_slot_advance('ram_b', pg_last_wal_replay_lsn())::text")
			// A slot is saved only by a checkpoint. Its old position must not be what retains the WAL.
			b.Write(t, pgtest.DetachedFiles())
			pgtest.Detach(t, b)
			pgtest.WaitFor(t, "an inactive slot", func() bool { return a.SQL(t, "SELECT active::int FROM pg_replication_slots") == "0" })
			a.SQL(t, "SELECT pg_drop_replication_slot('ram_b')")
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			pgtest.Crash(t, a)
			failOver(t, a, b, func() {})
			dropSpareWAL(t, b)
			generation := pgtest.Inspect(t, a).Generation
			rewind(t, a, b)
			wantFollows(t, a, b, generation)
		})
	}
}

// If the primary no longer has the first segment of its timeline, recovery would read the old timeline's segment of the
// same number, with the discarded transactions.
func TestRewoundServerCannotReplayItsDivergedWAL(t *testing.T) {
	a, b := pgtest.Pair(t)
	var diverged string
	failOver(t, a, b, func() {
		a.SQL(t, "INSERT INTO public.t VALUES (66)")
		diverged = a.SQL(t, "SELECT pg_walfile_name(pg_current_wal_lsn())")
		pgtest.Crash(t, a)
	})
	b.SQL(t, "SELECT pg_drop_replication_slot('ram_b')")
	b.SQL(t, "SELECT pg_switch_wal()")
	dropSpareWAL(t, b)

	err := a.Rewind(t.Context(), rewindOptions(t, a, b))
	pgtest.WantError(t, err, standby.ErrRewindImpossible, "no longer has the WAL")
	if _, err := os.Stat(filepath.Join(a.DataDir(), "pg_wal", diverged)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("segment %s is still there: %v", diverged, err)
	}
}

// pg_rewind does not copy these segments, but the server needs them to become consistent.
func TestRewoundServerStreamsTheWALWrittenDuringTheRewind(t *testing.T) {
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
	a.OnFailpoint = func(name string) {
		if name != "rewinding" {
			return
		}
		if pid := pgRewind(a); pid != 0 {
			// pg_rewind may have finished meanwhile.
			_ = syscall.Kill(pid, syscall.SIGSTOP)
			defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
		}
		skipSegments(t, b)
	}
	rewind(t, a, b)
	wantFollows(t, a, b, 1)
}

func TestRewindDoesNotBeginWithoutSpaceForThePrimarysWAL(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("integration test") // it mounts a file system
	}
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() { a.SQL(t, "INSERT INTO public.t VALUES (66)"); a.MustStop(t) })
	mountDisk(t, filepath.Join(a.DataDir(), "pg_wal"))
	pgtest.WaitFor(t, "more WAL than fits on that disk", func() bool {
		skipSegments(t, b) // its slot retains them
		return b.SQL(t, "SELECT (sum(size) > 64 * 1024 * 1024)::int FROM pg_ls_waldir()") == "1"
	})
	pgtest.WantError(t, a.Rewind(t.Context(), rewindOptions(t, a, b)), standby.ErrRewindImpossible, "there is space for only")
	if pgtest.Inspect(t, a).Rewinding {
		t.Error("the directory is unusable")
	}
}

func TestRewindDoesNotCountTheDivergedWALAsFree(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("integration test") // it mounts a file system
	}
	// Each server's WAL fits on the disk, but both together do not.
	fill := func(n *pgtest.Node) {
		n.SQL(t, "SELECT pg_create_physical_replication_slot('retain', true)")
		for n.SQL(t, "SELECT (sum(size) < 36 * 1024 * 1024)::int FROM pg_ls_waldir()") == "1" {
			n.SQL(t, "SELECT pg_create_restore_point('more'), pg_switch_wal()")
		}
	}
	a, b := pgtest.Pair(t)
	failOver(t, a, b, func() {
		a.MustStop(t)
		mountDisk(t, filepath.Join(a.DataDir(), "pg_wal")) // comes first, because its copies are sparse
		a.MustStart(t)
		fill(a)
		a.MustStop(t)
	})
	fill(b)
	pgtest.WantError(t, a.Rewind(t.Context(), rewindOptions(t, a, b)), standby.ErrRewindImpossible, "there is space for only")
	if pgtest.Inspect(t, a).Rewinding {
		t.Error("the directory is unusable")
	}
}
