package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// newWALDir creates a directory for the WAL of all nodes, and returns it with a copy of s that has it as wal_dir.
func newWALDir(t *testing.T, s cluster.Spec) (string, cluster.Spec) {
	t.Helper()
	dir := filepath.Join(testenv.TempDir(t), "wal")
	user, err := sysuser.LookUp("")
	if err := errors.Join(err, user.MakeDir(dir)); err != nil {
		t.Fatal(err)
	}
	s.Postgres = fmt.Sprintf("    wal_dir = %q\n", dir)
	return dir, s
}

// awaitWALIn waits until dir has the WAL of the nodes a, b and c, and no other.
func awaitWALIn(c *cluster.Cluster, dir string) {
	c.Until("wal_dir has exactly the WAL of the nodes", func() bool {
		var links []string
		for _, node := range cluster.ABC {
			link, _ := os.Readlink(filepath.Join(c.DataDir(node), "pg_wal"))
			links = append(links, link)
		}
		found, _ := filepath.Glob(filepath.Join(dir, "*"))
		isReserve := func(path string) bool { return filepath.Ext(path) == ".ram-reserve" } // depends on free disk space
		return slices.Equal(links, slices.DeleteFunc(found, isReserve))
	})
}

func TestWALOnItsOwnDisk(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	base := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	first, onFirst := newWALDir(t, base)
	second, onSecond := newWALDir(t, base)
	third, _ := newWALDir(t, base)
	c := cluster.NewHealthy(t, onFirst)
	awaitWALIn(c, first)

	c.Part("a change waits while its disk is missing", func(t *testing.T) {
		moved := onFirst
		moved.Node = map[string]string{"a": fmt.Sprintf("    wal_dir = %q\n", third)}
		c.CtlOK("nodes", "reserve", "b") // delays the restart until the host checks have passed
		c.Apply(moved.String(), "--detach")
		postmaster := c.Postmaster("a")
		if err := os.Rename(third, third+".unmounted"); err != nil {
			t.Fatal(err)
		}
		c.Await("the plan names the disk", cluster.Blocked("cannot write to wal_dir", "mount its disk"))
		c.CtlOK("nodes", "reserve", "b", "--release")
		c.Write()
		if c.Postmaster("a") != postmaster {
			t.Error("the server was stopped")
		}
		c.PgCtl("a", "stop", "-W", "-m", "immediate")
		c.Until("the server starts without the new disk", func() bool {
			pid := guard.Postmaster(c.DataDir("a"))
			return pid != 0 && pid != postmaster
		})
		if err := os.Rename(third+".unmounted", third); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
		if link, _ := os.Readlink(filepath.Join(c.DataDir("a"), "pg_wal")); filepath.Dir(link) != third {
			t.Errorf("the WAL is in %s instead of %s", link, third)
		}
	})
	c.Part("a change is a rolling restart", func(t *testing.T) {
		c.ApplyAndCheckRestarts(onSecond.String(), "b", "c", "a")
		awaitWALIn(c, second)
		if left, err := os.ReadDir(first); len(left) > 0 || err != nil {
			t.Errorf("the previous wal_dir has %v: %v", left, err)
		}
	})
	c.Part("a node without its WAL waits for the disk", func(t *testing.T) {
		if r := c.StopPostgres("b"); r.Code != 0 {
			t.Fatal(r)
		}
		wal, err := os.Readlink(filepath.Join(c.DataDir("b"), "pg_wal"))
		if err := errors.Join(err, os.Rename(wal, wal+".unmounted")); err != nil {
			t.Fatal(err)
		}
		starts := c.ServerStarts()["b"]
		c.Start("b")
		c.Await("the missing disk is reported", cluster.NodeHasReason("b", "the WAL is missing", "mount its disk"))
		if c.ServerStarts()["b"] != starts {
			t.Error("the server was started without its WAL")
		}
		if err := os.Rename(wal+".unmounted", wal); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
		if now, _ := os.Readlink(filepath.Join(c.DataDir("b"), "pg_wal")); now != wal {
			t.Errorf("the WAL is in %s instead of %s, so the node was cloned", now, wal)
		}
	})
	c.Part("a verification and a clone from a backup leave no other WAL there", func(t *testing.T) {
		id := c.BackUp()
		c.Write() // the verification replays this commit in a second recovery, which reuses the directories
		c.ArchiveWAL()
		if reached := c.RunJob("verify", id).Result.LSN; reached <= backupOf(c, id).StopLSN {
			t.Errorf("the verification ends at %s, without the WAL after the backup", reached)
		}
		c.CtlOK("nodes", "reinit", "c", "--from", "backup", "--auto-approve")
		c.CheckHealthy()
		awaitWALIn(c, second)
	})
}

// mountWALDisk mounts a tmpfs with the given options on a directory of newWALDir.
func mountWALDisk(t *testing.T, dir string, flags uintptr, options string) {
	t.Helper()
	if err := unix.Mount("ram-test", dir, "tmpfs", flags, options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

func TestASmallWALDisk(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	base := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	dir, s := newWALDir(t, base)
	mountWALDisk(t, dir, 0, "size=400m,nr_inodes=3")
	c := cluster.NewHealthy(t, base)

	c.Part("the server starts although the copy of its WAL fails", func(*testing.T) {
		c.Apply(s.String(), "--detach")
		c.Await("the plan names the failure", cluster.Blocked("wal_dir", "no space left on device"))
		c.Write()
	})
	mountWALDisk(t, dir, unix.MS_REMOUNT, "nr_inodes=10000")
	c.CtlOK("nodes", "restart", "a", "--auto-approve")
	c.CheckHealthy()

	c.Part("a verification leaves the rest of the disk to the server", func(t *testing.T) {
		c.BackUp()
		var disk unix.Statfs_t
		if err := unix.Statfs(dir, &disk); err != nil {
			t.Fatal(err)
		}
		const left = 60 << 20 // the verification would fit, but the last 75 MB of this disk are for the server
		filler, err := os.Create(filepath.Join(dir, "filler"))
		if err != nil {
			t.Fatal(err)
		}
		err = unix.Fallocate(int(filler.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-left)
		if err := errors.Join(err, filler.Close()); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{dir, "is nearly full"}, "backup", "verify")
		c.Write()
		if err := os.Remove(filler.Name()); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthFailure("the verification of backup") // although nothing is damaged
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{"verified", "FAILED"}) {
			t.Errorf("ramctrl status:\n%s", text)
		}
		c.CtlOK("backup", "verify")
	})
}
