package failures

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// removeLockFiles removes the lock files of a killed server. After a reboot, no process would have the ID in them.
func removeLockFiles(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	socketLock := filepath.Join(c.StateDir(node), "run", ".s.PGSQL.5432.lock")
	if err := errors.Join(os.Remove(filepath.Join(c.DataDir(node), "postmaster.pid")), os.Remove(socketLock)); err != nil {
		t.Fatal(err)
	}
}

// awaitDispute waits until status explains why the primary a is not started.
func awaitDispute(c *cluster.Cluster) {
	c.Await("status shows why node a is not started", func(s status.Status) error {
		text := strings.Join(s.Conditions.Texts(), "\n")
		if !strings.Contains(text, "PostgreSQL has run on node a without ram") {
			return fmt.Errorf("status shows %q", text)
		}
		return nil
	})
}

// With an archive, a shutdown begins a new segment. A primary that runs once on a snapshot thus appears to be ahead.
func TestPrimaryRunsWithoutRamOnASnapshot(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	// With the witnesses, the ramd of node a has a majority before a standby can connect to its server.
	spec := cluster.Spec{Nodes: []string{"a", "b", "c", "v", "w"}, Witnesses: []string{"v", "w"}}
	for name, test := range map[string]struct {
		run     func(*testing.T, *cluster.Cluster)
		commits bool
	}{
		"started and stopped": {run: func(t *testing.T, c *cluster.Cluster) {
			startManually(t, c, "a", false)
			c.PgCtl("a", "stop", "-w")
		}},
		"still running": {run: func(t *testing.T, c *cluster.Cluster) { startManually(t, c, "a", false) }},
		"single-user mode": {commits: true, run: func(_ *testing.T, c *cluster.Cluster) {
			c.SingleUser("a", c.DataDir("a"), "SET synchronous_commit = local; CREATE TABLE own AS SELECT 1")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.NewHealthy(t, withArchive(t, spec))
			beginSegment(c, "b", "c")
			c.Exec("a", "CHECKPOINT")
			snapshot := c.TakeSnapshot("a")
			c.CheckHealthy()
			commitRows(c, "a", "acknowledged")
			awaitReplay(c, "b", "c")
			c.KillTree(spec.Nodes...)
			snapshot.Restore()
			removeLockFiles(t, c, "a")
			test.run(t, c)
			c.Start("a", "v", "w")
			c.Until("the server of node a has stopped", func() bool {
				_, err := os.Stat(filepath.Join(c.DataDir("a"), "postmaster.pid"))
				return errors.Is(err, os.ErrNotExist)
			})
			c.Start("b", "c")

			awaitDispute(c)
			c.Until("a failover begins", func() bool { return c.Ctl("failover", "--auto-approve", "--detach").Code == 0 })
			c.AwaitNewPrimary("a")
			c.CheckHealthy()
			for _, node := range cluster.ABC {
				if got := c.Query(node, "SELECT count(*)::text FROM acknowledged")[0]; got != "5000" {
					t.Errorf("node %s has %s of the 5000 acknowledged rows", node, got)
				}
			}
			if test.commits && len(c.KeptData("a")) == 0 {
				t.Error("node a has not kept the data directory with its own commits")
			}
		})
	}
}

func TestPrimaryRunsWithoutRamForMaintenance(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, withArchive(t, cluster.ThreeNodes))
	stopAll := func() {
		c.CtlOK("pause")
		c.Barrier(cluster.ABC...)
		c.Stop(cluster.ABC...)
		c.PgCtl("a", "stop", "-w")
	}
	resume := func() {
		c.Start(cluster.ABC...)
		c.Until("the pause ends", func() bool { return c.Ctl("resume").Code == 0 })
	}

	c.Part("it restarts with its commits if the standbys have received nothing", func(t *testing.T) {
		stopAll()
		c.SingleUser("a", c.DataDir("a"), "SET synchronous_commit = local; CREATE TABLE repair AS SELECT generate_series(1, 5000)")
		resume()
		c.AwaitPrimary("a")
		c.CheckHealthy()
		checkRowsOnPrimary(t, c, "repair")
	})
	c.Part("an operator can keep it after the standbys have streamed", func(t *testing.T) {
		stopAll()
		startManually(t, c, "a", false)
		c.Psql("a", "CREATE TABLE kept AS SELECT generate_series(1, 5000)")
		resume()
		awaitDispute(c)
		c.CtlOK("failover", "--accept-data-loss", "--to", "a", "--auto-approve")
		c.AwaitPrimary("a")
		c.CheckHealthy()
		checkRowsOnPrimary(t, c, "kept")
	})
	c.Part("a failover has the commits that the standbys have confirmed", func(t *testing.T) {
		stopAll()
		startManually(t, c, "a", false)
		c.Psql("a", "CREATE TABLE confirmed AS SELECT generate_series(1, 5000)")
		resume()
		awaitDispute(c)
		failOverTo(c, "b")
		c.CheckHealthy()
		checkRowsOnPrimary(t, c, "confirmed")
	})
}

// A WAL receiver begins at the start of a segment, and so overwrites the records that the snapshot lacks.
func TestStandbysStreamFromAPrimaryThatRunsOnASnapshot(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := withArchive(t, cluster.ThreeNodes)
	c := cluster.NewHealthy(t, s)
	beginSegment(c, "b", "c")
	c.Exec("a", "CHECKPOINT")
	snapshot := c.TakeSnapshot("a")
	c.CheckHealthy()
	commitRows(c, "a", "acknowledged")
	c.Exec("a", "CHECKPOINT")
	awaitReplay(c, "b", "c")
	c.KillTree("a")
	snapshot.Restore()
	removeLockFiles(t, c, "a")
	startManually(t, c, "a", false)
	c.Psql("a", "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'filler', repeat('x', 2000000))")
	c.Until("ram has stopped the standbys", func() bool {
		events := c.Ctl("events", "-n", "1000").Stdout
		const reason = " is stuck  # a server with other WAL has overwritten"
		return strings.Contains(events, "node b"+reason) && strings.Contains(events, "node c"+reason)
	})
	c.PgCtl("a", "stop", "-w")
	c.Start("a")
	// The reason depends on whether a clone was completed before the stop.
	c.Await("the primary waits for an operator", func(s status.Status) error {
		text := strings.Join(s.Conditions.Texts(), "\n")
		if !strings.Contains(text, "--accept-data-loss") || cluster.NodeStatus(s, "a").State != status.NodeStopped {
			return fmt.Errorf("status shows %q", text)
		}
		return nil
	})
	acceptDataLoss(c)
	c.ResetExpectedRows()
	c.CheckHealthy()
	for _, node := range []string{"b", "c"} {
		if got := c.Query(node, "SELECT count(*)::text FROM pg_class WHERE relname = 'acknowledged'")[0]; got != "0" {
			t.Errorf("node %s counts, although it has a table that the primary lacks", node)
		}
		if len(c.KeptData(node)) == 0 {
			t.Errorf("node %s has not kept the data directory with the lost commits", node)
		}
	}
}
