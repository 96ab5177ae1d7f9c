package datadir_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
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

// newWALDir creates a directory in which the node may keep its WAL.
func newWALDir(t *testing.T, n *pgtest.Node, name string) string {
	t.Helper()
	dir := filepath.Join(n.Dir, name)
	must(t, n.SystemUser().MakeDir(dir))
	return dir
}

// newWithoutRecycledWAL returns a stopped primary of whose pg_wal a move omits no file.
func newWithoutRecycledWAL(t *testing.T) *pgtest.Node {
	t.Helper()
	n := pgtest.NewPrimary(t)
	data := pgtest.Inspect(t, n)
	for name := range walFiles(t, n) {
		if file, err := pg.ParseWALFile(name); err == nil && file.StartLSN(int64(data.SegmentSize)) > data.Checkpoint {
			must(t, os.Remove(filepath.Join(n.DataDir(), "pg_wal", name)))
		}
	}
	return n
}

// walFiles returns the digest and the modification time of each file in the node's pg_wal.
func walFiles(t *testing.T, n *pgtest.Node) map[string]string {
	t.Helper()
	wal, files := os.DirFS(filepath.Join(n.DataDir(), "pg_wal")), map[string]string{}
	must(t, fs.WalkDir(wal, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, readErr := fs.ReadFile(wal, path)
		info, err := entry.Info()
		must(t, readErr, err)
		files[path] = fmt.Sprintf("%x %s", sha256.Sum256(content), info.ModTime())
		return nil
	}))
	return files
}

// moveUntil begins a move, and abandons it at the first step for which kills returns true. It reports whether it did.
func moveUntil(t *testing.T, n *pgtest.Node, to string, kills func(step string) bool) (killed bool) {
	t.Helper()
	n.OnFailpoint = func(step string) {
		if killed = kills(step); killed {
			panic(step) // like a kill, this only releases the locks
		}
	}
	defer func() {
		n.OnFailpoint = nil
		if killed {
			_ = recover()
		}
	}()
	must(t, n.Data.WALLink.Move(t.Context(), to))
	return false
}

// checkOneCopy checks that the WAL is in the wal_dir want, and that the data directory and dirs have no other copy.
func checkOneCopy(t *testing.T, n *pgtest.Node, want string, dirs ...string) {
	t.Helper()
	link, _ := os.Readlink(filepath.Join(n.DataDir(), "pg_wal"))
	var wantCopies []string
	if link != "" {
		wantCopies = []string{link}
	}
	if want == "" && link != "" || want != "" && filepath.Dir(link) != want {
		t.Errorf("pg_wal links to %q, want the wal_dir %q", link, want)
	}
	copies, _ := filepath.Glob(filepath.Join(n.DataDir(), "pg_wal?*"))
	for _, dir := range dirs {
		found, _ := filepath.Glob(filepath.Join(dir, "*"))
		copies = append(copies, found...)
	}
	if diff := cmp.Diff(wantCopies, copies, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("copies of the WAL (-want +got):\n%s", diff)
	}
}

func TestMoveOfWALCanBeKilledAtEveryStep(t *testing.T) {
	n := newWithoutRecycledWAL(t)
	first, second := newWALDir(t, n, "first"), newWALDir(t, n, "second")
	must(t, n.SystemUser().WriteFile(filepath.Join(n.DataDir(), "pg_wal/archive_status/00000002.history.ready"), nil))
	want := walFiles(t, n)
	// Each round moves the WAL out of the data directory, to another disk, and back.
	for killAt, anyKilled := 1, true; anyKilled; killAt++ {
		anyKilled = false
		for _, to := range []string{first, second, ""} {
			steps := 0
			killed := moveUntil(t, n, to, func(string) bool { steps++; return steps == killAt })
			anyKilled = anyKilled || killed
			pgtest.Inspect(t, n)
			if diff := cmp.Diff(want, walFiles(t, n)); diff != "" {
				t.Fatalf("after a kill at step %d of the move to %q (-want +got):\n%s", killAt, to, diff)
			}
			must(t, n.Data.WALLink.Move(t.Context(), to))
			checkOneCopy(t, n, to, first, second)
		}
		if killAt == 1 && !anyKilled {
			t.Fatal("a move has no steps")
		}
	}
	if kept, err := n.Data.Kept.List(); len(kept) > 0 || err != nil {
		t.Errorf("retained files: %v, %v", kept, err)
	}
	must(t, n.Data.WALLink.Move(t.Context(), first))
	n.MustStart(t)
	pgtest.WantError(t, n.Data.WALLink.Move(t.Context(), second), datadir.ErrRunning)
}

func TestMissingWALDiskStartsNoServerAndLosesNoFile(t *testing.T) {
	n := newWithoutRecycledWAL(t)
	disk, want := newWALDir(t, n, "disk"), walFiles(t, n)
	moveUntil(t, n, disk, func(step string) bool { return step == "new WAL in place" })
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
	checkOneCopy(t, n, disk, disk)
	if diff := cmp.Diff(want, walFiles(t, n)); diff != "" {
		t.Error(diff)
	}
}

func TestWALMovesOnlyToAMountedDiskWithRoom(t *testing.T) {
	n := pgtest.NewPrimary(t)
	disk := newWALDir(t, n, "disk") // the mount point is writable too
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
	must(t, move(disk), move(newWALDir(t, n, "other")), move(""), unix.Unmount(disk, unix.MNT_DETACH))
	pgtest.WantError(t, move(disk), nil, "is not mounted")
	pgtest.WantError(t, move(filepath.Join(disk, "absent")), nil, "cannot write to wal_dir")
	pgtest.WantError(t, move(filepath.Join(n.DataDir(), "base")), nil, "that a clone replaces")
	checkOneCopy(t, n, "", disk)
}

func TestWALOfAnOperatorsLinkIsNeverRemoved(t *testing.T) {
	n := pgtest.NewPrimary(t)
	link, original := filepath.Join(n.DataDir(), "pg_wal"), filepath.Join(newWALDir(t, n, "old"), "pg_wal")
	must(t, os.Rename(link, original), os.Symlink(original, link))
	for _, to := range []string{"", original, filepath.Dir(original)} {
		must(t, n.Data.WALLink.Move(t.Context(), to))
		if got := pgtest.Inspect(t, n).WALLink; got != original {
			t.Errorf("with the wal_dir %q, the WAL has moved to %q", to, got)
		}
	}
	disk := newWALDir(t, n, "disk")
	must(t, n.Data.WALLink.Move(t.Context(), disk))
	checkOneCopy(t, n, disk, disk)
	if kept, err := n.Data.Kept.List(); err != nil || len(kept) != 1 || kept[0].Path != original {
		t.Errorf("the retained files are %+v, %v; want the original WAL", kept, err)
	}
}

func TestADirectoryAboveTheWALIsNotListedAsUnused(t *testing.T) {
	n := pgtest.NewPrimary(t)
	link, original := filepath.Join(n.DataDir(), "pg_wal"), filepath.Join(newWALDir(t, n, "old"), "pg_wal")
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
	checkOneCopy(t, n, disk, disk)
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
	checkOneCopy(t, n, disk, disk)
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
	want := walFiles(t, n)
	control, err := os.ReadFile(controlFile)
	must(t, err)
	// The data may come from a snapshot that is older than the WAL. The segments that have WAL are kept even then.
	must(t, os.WriteFile(controlFile, oldControl, 0o600), n.Data.WALLink.Move(t.Context(), newWALDir(t, n, "disk")))
	got := walFiles(t, n)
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
