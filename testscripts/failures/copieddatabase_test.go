package failures

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A crashed standby replays the copy of a database again, although its template is gone. Its ramd is stopped meanwhile, and
// so cannot perform a restartpoint in time.
func TestCrashedStandbyKeepsACopiedDatabase(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	crashHosts := func(_ *testing.T, c *cluster.Cluster, nodes []string) {
		c.KillTree(nodes...)
		c.Start(nodes...)
	}
	crashProcess := func(t *testing.T, c *cluster.Cluster, nodes []string) {
		before := c.Postmaster(nodes[0])
		signalProcess(t, c.FindProcess(nodes[0], "background writer").PID, syscall.SIGKILL)
		c.Until("the postmaster has exited", func() bool { return c.Postmaster(nodes[0]) != before })
		c.Start(nodes...)
		c.Barrier(nodes...)
	}
	for name, test := range map[string]struct {
		crashed []string
		crash   func(*testing.T, *cluster.Cluster, []string)
	}{
		"one standby": {[]string{"b"}, crashHosts},
		"all hosts":   {cluster.ABC, crashHosts},
		"one process": {[]string{"b"}, crashProcess},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.NewHealthy(t, cluster.ThreeNodes)
			createTemplate(t, c)
			c.Stop("b")
			copyAndDropTemplate(t, c)
			test.crash(t, c, test.crashed)
			c.CheckHealthy()
			checkCopiedOrders(t, c, test.crashed...)
			// A delayed standby may have the only copy of the template.
			if kept, _ := filepath.Glob(c.DataDir("b") + ".ram-removed-*"); len(kept) != 1 {
				t.Errorf("the old directories of node b are %q, want one", kept)
			}
		})
	}
}

// No node remains from which the standbys could be cloned, so an operator can give up that database for the others.
func TestOperatorCanUseAStandbyThatLacksACopiedDatabase(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	commitRows(c, "a", "acknowledged")
	createTemplate(t, c)
	c.Stop("b", "c")
	copyAndDropTemplate(t, c)
	c.KillTree(cluster.ABC...)
	c.Start("b", "c")
	c.Until("node b awaits a repair", func() bool { return strings.Contains(c.Ctl("events").Stdout, "node b is stuck") })
	acceptDataLoss(c, "--to", "b", "--old-primary-stopped")
	c.AwaitPrimary("b")
	checkRowsOnPrimary(t, c, "acknowledged")
}

// A promotion performs no checkpoint, so the crash recovery of the new primary begins at its last restartpoint.
func TestNewPrimaryKeepsACopiedDatabaseInACrash(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	createTemplate(t, c)
	copyAndDropTemplate(t, c)
	// The checkpoint after a promotion is spread, and takes a minute for so many dirty buffers.
	c.Exec("a", "CREATE TABLE filler AS SELECT repeat('x', 1000) FROM generate_series(1, 5000)")
	c.CtlOK("switchover", "--to", "b", "--auto-approve")
	c.CheckHealthy()
	c.KillTree(cluster.ABC...)
	c.Start(cluster.ABC...)
	c.CheckHealthy()
	checkCopiedOrders(t, c, cluster.ABC...)
}

// ram checks the WAL only before its own starts, so a crashed standby that is started manually depends on this restartpoint.
func TestStandbyPerformsARestartpointAfterACopy(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	createTemplate(t, c)
	copyTemplate(t, c)
	redo := c.Query("a", "SELECT redo_lsn::text FROM pg_control_checkpoint()")[0]
	c.Until("node b has performed a restartpoint after the copy", func() bool {
		return c.Query("b", "SELECT (redo_lsn >= '"+redo+"')::text FROM pg_control_checkpoint()")[0] == "true"
	})
}

func createTemplate(t *testing.T, c *cluster.Cluster) {
	c.Exec("a", "CREATE DATABASE original")
	original := c.ConnectTo("a", "original")
	if _, err := original.Exec(t.Context(), "CREATE TABLE orders AS SELECT generate_series(1, 1000)"); err != nil {
		t.Fatal(err)
	}
	original.Close(t.Context())
}

func copyTemplate(t *testing.T, c *cluster.Cluster) {
	// No recovery may create the template again. These restartpoints also postpone the next timed ones.
	c.Exec("a", "CHECKPOINT")
	awaitReplayOfA(c)
	c.Exec("b", "CHECKPOINT")
	c.Exec("c", "CHECKPOINT")

	strategy := ""
	if pgtest.Major(t) >= 15 { // it is the only one before
		strategy = " STRATEGY FILE_COPY"
	}
	c.Exec("a", "CREATE DATABASE shop TEMPLATE original"+strategy)
}

// copyAndDropTemplate creates the database shop, with 1000 orders, from a template that it then drops. It returns when the
// standbys have replayed both.
func copyAndDropTemplate(t *testing.T, c *cluster.Cluster) {
	copyTemplate(t, c)
	c.Exec("a", "DROP DATABASE original")
	awaitReplayOfA(c)
}

func awaitReplayOfA(c *cluster.Cluster) {
	end := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
	for _, node := range []string{"b", "c"} {
		c.Until("node "+node+" has replayed the WAL", func() bool {
			return c.Query(node, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text")[0] == "true"
		})
	}
}

func checkCopiedOrders(t *testing.T, c *cluster.Cluster, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		shop := c.ConnectTo(node, "shop")
		var orders int
		if err := shop.QueryRow(t.Context(), "SELECT count(*) FROM orders").Scan(&orders); err != nil || orders != 1000 {
			t.Errorf("node %s has %d of 1000 orders; error: %v", node, orders, err)
		}
		shop.Close(t.Context())
	}
}
