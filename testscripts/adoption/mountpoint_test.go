package adoption

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestAnAdoptedMountPointMovesIntoItself(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b"}}
	c := cluster.New(t, s.WithDefaults().String())
	c.InitUnmanaged("a")
	c.CloneUnmanaged("a", "b")
	disk := c.DataDir("b")
	inside := filepath.Join(disk, "data")
	if err := unix.Mount(disk, disk, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	c.SetSpec(existing(c, s, "a"))
	c.Start("a", "b")
	c.AwaitUnmanaged()
	cluster.CheckContains(t, c.CtlOK("plan", c.SpecFile("a")), "is a mount point", "cannot be re-cloned", inside)
	c.Apply("")
	c.CheckHealthy()

	c.Part("a re-clone is rejected before it stops the standby", func(t *testing.T) {
		before := c.Postmaster("b")
		c.CtlFails([]string{"nothing was changed", "is a mount point", inside}, "nodes", "reinit", "b", "--auto-approve")
		if c.Postmaster("b") != before {
			t.Error("the standby was stopped")
		}
	})
	c.Part("the advised data_dir replaces the old files", func(t *testing.T) {
		dump := filepath.Join(disk, "root.sql")
		cluster.WriteFile(t, dump, "SELECT 1")
		s.Node = map[string]string{"b": fmt.Sprintf("data_dir = %q", inside)}
		c.Apply(existing(c, s, "a"))
		c.SetDataDir("b", inside)
		c.Until("the mount point has only the new directory and the dump", func() bool {
			all, _ := filepath.Glob(disk + "/*")
			current, _ := filepath.Glob(inside + "*")
			return slices.Equal(all, append(current, dump))
		})
		c.ReadData("b", "PG_VERSION")
		c.CheckHealthy()
	})
	c.Part("other nested paths are rejected", func(t *testing.T) {
		outward := s
		outward.Node = nil
		cluster.CheckContains(t, c.TryApply(existing(c, outward, "a")).Stdout, "Rejected", "is not empty")
		withBackups := s.WithBackups(cluster.RepositoryAt("file://" + inside + "/backups"))
		cluster.CheckContains(t, c.TryApply(existing(c, withBackups, "a")).Stdout, "Rejected", "is in the data directory")
	})
	c.Part("a re-clone is rejected if the primary cannot read a file", func(t *testing.T) {
		path := filepath.Join(c.DataDir("a"), "postgresql.conf.bak")
		if err := os.WriteFile(path, []byte("# of root"), 0o600); err != nil {
			t.Fatal(err)
		}
		defer os.Remove(path)
		before := c.Postmaster("b")
		c.CtlFails([]string{"nothing was changed", "on node a", path}, "nodes", "reinit", "b", "--auto-approve")
		if c.Postmaster("b") != before {
			t.Error("the standby was stopped")
		}
	})
	c.Part("a re-clone works now", func(t *testing.T) {
		c.CtlOK("nodes", "reinit", "b", "--auto-approve")
		c.CheckHealthy()
		if _, err := os.Stat(filepath.Join(inside, "PG_VERSION")); err != nil {
			t.Error(err)
		}
	})
}
