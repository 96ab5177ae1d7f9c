package failures

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// failOverTo makes a node the primary in place of node a, which must be down.
func failOverTo(c *cluster.Cluster, node string) {
	c.Until("ram accepts a failover", func() bool { return c.Ctl("failover", "--to", node, "--auto-approve").Code == 0 })
	c.AwaitNewPrimary("a")
}

// Single-user mode does not rewrite postmaster.opts, and leaves the control file of a primary.
func TestFormerPrimaryInSingleUserMode(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	const commit, read = "SET synchronous_commit = local; CREATE TABLE own AS SELECT 1", "SELECT 1"
	crash := func(c *cluster.Cluster) {
		c.KillTree("a")
		// After a reboot, no process would have the ID in the lock file.
		if err := os.Remove(filepath.Join(c.DataDir("a"), "postmaster.pid")); err != nil {
			c.T().Fatal(err)
		}
	}
	shutDown := func(c *cluster.Cluster) {
		c.Stop("a")
		c.PgCtl("a", "stop", "-w")
	}
	for name, test := range map[string]struct {
		stop   func(*cluster.Cluster)
		sql    string
		clones int
	}{
		"a commit after a crash is kept":    {crash, commit, 1},
		"a commit after a shutdown is kept": {shutDown, commit, 1},
		"a read needs no clone":             {crash, read, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.NewHealthy(t, cluster.ThreeNodes)
			c.Write()
			test.stop(c)
			failOverTo(c, "b")
			c.SingleUser("a", c.DataDir("a"), test.sql)
			c.Start("a")
			c.CheckHealthy()
			wantClones(t, c, "a", test.clones)
			if kept := c.KeptData("a"); len(kept) != test.clones {
				t.Errorf("node a keeps the data directories %v, want %d", kept, test.clones)
			}
		})
	}
}
