package datadir_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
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

// newWALDir creates a directory in which the node may keep its WAL.
func newWALDir(t *testing.T, n *pgtest.Node, name string) string {
	t.Helper()
	dir := filepath.Join(n.Dir, name)
	must(t, n.SystemUser().MakeDir(dir))
	return dir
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
	n.OnStep = func(step string) {
		if killed = kills(step); killed {
			panic(step) // like a kill, this only releases the locks
		}
	}
	defer func() {
		n.OnStep = nil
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
	n := pgtest.NewPrimary(t)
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
	n := pgtest.NewPrimary(t)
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
	must(t, unix.Unmount(disk, unix.MNT_DETACH))
	mount("64m")
	must(t, move(disk), move(""), unix.Unmount(disk, unix.MNT_DETACH))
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

func TestInitPutsWALInWALDir(t *testing.T) {
	disk := filepath.Join(testenv.TempDir(t), "wal")
	n := pgtest.New(t, "a", func(c *instance.Config) { c.WALDir = disk })
	options := datadir.InitOptions{Generation: 1, Files: pgtest.Files()}
	must(t, n.SystemUser().MakeDir(disk))
	pgtest.DieAt(t, pgtest.RamdTask{Config: n.Plain(), Init: &options, DieAt: "old WAL aside"})
	must(t, n.Init(t.Context(), options))
	checkOneCopy(t, n, disk, disk)
}
