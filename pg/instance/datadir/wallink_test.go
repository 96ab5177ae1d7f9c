package datadir_test

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestMissingWALDiskStartsNoServerAndLosesNoFile(t *testing.T) {
	n := pgtest.NewWithoutRecycledWAL(t)
	disk, want := pgtest.NewWALDir(t, n, "disk"), pgtest.WALFiles(t, n)
	pgtest.DieAt(t, pgtest.RamdTask{Config: n.Plain(), MoveWAL: &disk, DieAt: "new WAL in place"})
	must(t, os.Rename(disk, disk+".unmounted"), n.SystemUser().MakeDir(disk))

	_, err := n.Data.Inspect(t.Context())
	pgtest.WantError(t, err, datadir.ErrWALMissing, "mount its disk")
	if n.Data.IsReplaceableDamage(err, n.Data.OwnGeneration()) {
		t.Error("a clone may replace the data directory without a request")
	}
	pgtest.WantError(t, n.Process.Start(t.Context(), instance.StartOptions{}), datadir.ErrWALMissing)
	pgtest.WantError(t, n.Data.WALLink.Move(t.Context(), ""), datadir.ErrWALMissing)
	if _, err := os.Stat(filepath.Join(n.DataDir(), "pg_wal.ram-old/archive_status")); err != nil {
		t.Errorf("the original was removed while its copy is missing: %v", err)
	}

	must(t, os.Remove(disk), os.Rename(disk+".unmounted", disk)) // Remove fails if anything was written there
	pgtest.Inspect(t, n)
	pgtest.CheckOneWALCopy(t, n, disk, disk)
	if diff := cmp.Diff(want, pgtest.WALFiles(t, n)); diff != "" {
		t.Error(diff)
	}
}

func TestWALMovesOnlyToAMountedDiskWithRoom(t *testing.T) {
	n := pgtest.NewPrimary(t)
	disk := pgtest.NewWALDir(t, n, "disk") // the mount point is writable too
	mount := func(size string) {
		t.Helper()
		if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size="+size); err != nil {
			t.Skipf("mounting needs root: %v", err)
		}
		t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	}
	move := func(to string) error { return n.Data.WALLink.Move(t.Context(), to) }
	mount("1m")
	pgtest.WantError(t, move(disk), nil, "of free space")
	pgtest.WantError(t, n.Data.WALLink.CheckClone(disk), nil, "of free space")
	must(t, unix.Unmount(disk, unix.MNT_DETACH))
	mount("64m")
	must(t, move(disk), move(pgtest.NewWALDir(t, n, "other")), move(""), unix.Unmount(disk, unix.MNT_DETACH))
	pgtest.WantError(t, move(disk), nil, "is not mounted")
	pgtest.WantError(t, move(filepath.Join(disk, "absent")), nil, "cannot write to wal_dir")
	pgtest.WantError(t, move(filepath.Join(n.DataDir(), "base")), nil, "that a clone replaces")
	pgtest.CheckOneWALCopy(t, n, "", disk)
}

func TestWALOfAnOperatorsLinkIsNeverRemoved(t *testing.T) {
	n := pgtest.NewPrimary(t)
	link, original := filepath.Join(n.DataDir(), "pg_wal"), filepath.Join(pgtest.NewWALDir(t, n, "old"), "pg_wal")
	must(t, os.Rename(link, original), os.Symlink(original, link))
	for _, to := range []string{"", original, filepath.Dir(original)} {
		must(t, n.Data.WALLink.Move(t.Context(), to))
		if got := pgtest.Inspect(t, n).WALLink; got != original {
			t.Errorf("with the wal_dir %q, the WAL has moved to %q", to, got)
		}
	}
	disk := pgtest.NewWALDir(t, n, "disk")
	must(t, n.Data.WALLink.Move(t.Context(), disk))
	pgtest.CheckOneWALCopy(t, n, disk, disk)
	if kept, err := n.Data.Kept.List(); err != nil || len(kept) != 1 || kept[0].Path != original {
		t.Errorf("the retained files are %+v, %v; want the original WAL", kept, err)
	}
}

func TestADirectoryAboveTheWALIsNotListedAsUnused(t *testing.T) {
	n := pgtest.NewPrimary(t)
	link, original := filepath.Join(n.DataDir(), "pg_wal"), filepath.Join(pgtest.NewWALDir(t, n, "old"), "pg_wal")
	below := filepath.Join(original, "orders")
	must(t, os.Rename(link, original), os.Symlink(original, link), n.SystemUser().MakeDir(below))
	must(t, n.Data.WALLink.Move(t.Context(), below))
	if kept, err := n.Data.Kept.List(); err != nil || len(kept) != 0 {
		t.Errorf("the retained files are %+v, %v; want none", kept, err)
	}
}

func TestInitPutsWALInWALDir(t *testing.T) {
	disk := filepath.Join(testenv.TempDir(t), "wal")
	n := pgtest.New(t, "a", func(c *instance.Config) { c.WALDir = disk })
	options := datadir.InitOptions{Generation: 1, Files: pgtest.Files()}
	must(t, n.SystemUser().MakeDir(disk))
	pgtest.DieAt(t, pgtest.RamdTask{Config: n.Plain(), Init: &options, DieAt: "old WAL aside"})
	must(t, n.Init(t.Context(), options))
	pgtest.CheckOneWALCopy(t, n, disk, disk)
}

func TestWALOfALostDataDirectoryIsRetained(t *testing.T) {
	disk := filepath.Join(testenv.TempDir(t), "wal")
	n := pgtest.New(t, "a", func(c *instance.Config) { c.WALDir = disk })
	options := datadir.InitOptions{Generation: 1, Files: pgtest.Files()}
	must(t, n.SystemUser().MakeDir(disk), n.Init(t.Context(), options))
	lost := pgtest.Inspect(t, n).WALLink
	// Neither of these is the node's to list: the first belongs to another node, and the second to a staged restore.
	ofOtherNode := filepath.Join(disk, "ram-wal.other.b.x")
	must(t, n.SystemUser().MakeDir(ofOtherNode), n.SystemUser().MakeDir(filepath.Join(ofOtherNode, "archive_status")))
	must(t, n.Data.Restore.Create(1))
	must(t, n.SystemUser().MakeDir(filepath.Join(n.Data.Restore.DataDir(), "pg_wal/archive_status")))

	must(t, os.RemoveAll(n.DataDir()), n.Init(t.Context(), options))
	if kept, err := n.Data.Kept.List(); err != nil || len(kept) != 1 || kept[0].Path != lost {
		t.Fatalf("the retained files are %+v, %v; want %s", kept, err, lost)
	}
	must(t, n.Data.Kept.Remove([]string{lost}), n.Data.Restore.Discard(), os.RemoveAll(ofOtherNode))
	pgtest.CheckOneWALCopy(t, n, disk, disk)
}

func TestDirectoryWithoutItsWALReplacesNoOther(t *testing.T) {
	disk := filepath.Join(testenv.TempDir(t), "wal")
	n := pgtest.New(t, "a", func(c *instance.Config) { c.WALDir = disk })
	must(t, n.SystemUser().MakeDir(disk), n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: pgtest.Files()}))
	must(t, n.Data.Restore.Create(1))
	must(t, os.Remove(datadir.LinkedWAL(n.SystemUser(), n.Data.Restore.DataDir())))

	build := datadir.Build{Marker: &datadir.Marker{Generation: 2}, Files: pgtest.Files()}
	pgtest.WantError(t, n.Data.Change(func() error { return n.Data.Restore.SwapIn(build) }), datadir.ErrWALMissing)
	if got := pgtest.Inspect(t, n).Generation; got != 1 {
		t.Errorf("the data directory has generation %d, want 1", got)
	}
}

func TestMoveOmitsOnlyRecycledSegments(t *testing.T) {
	n := pgtest.NewPrimary(t, "wal_keep_size = 0")
	controlFile := filepath.Join(n.DataDir(), "global/pg_control")
	oldControl, err := os.ReadFile(controlFile)
	must(t, err)
	n.MustStart(t)
	for range 3 {
		n.SQL(t, "SELECT pg_switch_wal() FROM pg_logical_emit_message(false, 'test', '')")
	}
	n.MustStop(t) // its checkpoint recycles the earlier segments
	want := pgtest.WALFiles(t, n)
	control, err := os.ReadFile(controlFile)
	must(t, err)
	// The data may come from a snapshot that is older than the WAL. The segments that have WAL are kept even then.
	must(t, os.WriteFile(controlFile, oldControl, 0o600), n.Data.WALLink.Move(t.Context(), pgtest.NewWALDir(t, n, "disk")))
	got := pgtest.WALFiles(t, n)
	if len(got) == len(want) {
		t.Fatalf("all files were copied: %v", got)
	}
	must(t, os.WriteFile(controlFile, control, 0o600))
	current := n.MustStart(t).SQL(t, "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")
	maps.DeleteFunc(want, func(name, _ string) bool { return name[0] == '0' && name > current })
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the WAL up to %s (-want +got):\n%s", current, diff)
	}
}
