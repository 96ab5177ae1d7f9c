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

// A promotion before the end of that restartpoint would lose the database in a crash, and no check would detect it.
func TestPromotionWaitsForTheRestartpointAfterACopy(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	createTemplate(t, c)
	c.Stop("b")
	copyAndDropTemplate(t, c)
	checkpointer := c.FindProcess("b", "checkpointer").PID
	signalProcess(t, checkpointer, syscall.SIGSTOP)
	c.Start("b")
	c.AwaitFormed()
	c.Barrier()

	c.CtlOK("switchover", "--to", "b", "--auto-approve", "--detach")
	c.Until("node b has postponed its promotion", func() bool {
		if c.Query("b", "SELECT pg_is_in_recovery()::text")[0] != "true" {
			t.Fatal("node b was promoted before its restartpoint had ended")
		}
		return strings.Contains(c.Ctl("status").Stdout, "the promotion must wait for a restartpoint")
	})
	signalProcess(t, checkpointer, syscall.SIGCONT)
	c.CheckHealthy()
	c.KillTree(cluster.ABC...)
	c.Start(cluster.ABC...)
	c.CheckHealthy()
	checkCopiedOrders(t, c, cluster.ABC...)
}

// A restartpoint writes all dirty buffers, so ram must not request one for a change of pg_database that copies no files.
func TestOtherChangesOfDatabasesNeedNoRestartpoint(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	createTemplate(t, c)
	prepareCopy(c)
	// This checkpoint makes another restartpoint possible.
	c.Exec("a", "CHECKPOINT")
	redo := c.Query("a", "SELECT redo_lsn::text FROM pg_control_checkpoint()")[0]
	c.Exec("a", "ALTER DATABASE original CONNECTION LIMIT 50")
	awaitReplayOfA(c)
	c.KillTree("a")
	c.AwaitNewPrimary("a")
	c.Write()
	for _, node := range []string{"b", "c"} {
		if c.Query(node, "SELECT redo_lsn::text FROM pg_control_checkpoint()")[0] == redo {
			t.Errorf("node %s has performed a restartpoint at %s", node, redo)
		}
	}
}

// Such a standby accepts no session that could request a restartpoint, and a failover restarts it.
func TestStandbyThatAwaitsASnapshotKeepsACopiedDatabase(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	createTemplate(t, c)
	c.Exec("a", "CREATE TABLE unfinished (n int)")
	if _, err := c.Connect("a").Exec(t.Context(), overflow); err != nil {
		t.Fatal(err)
	}
	prepareCopy(c)
	for _, node := range []string{"b", "c"} {
		c.KillTree(node)
		c.Start(node)
		c.Await("the standby awaits a snapshot", cluster.NodeHasReason(node, "64 subtransactions"))
	}
	c.Exec("a", copyStatement(t))
	c.Exec("a", "DROP DATABASE original")
	commitRows(c, "a", "acknowledged")
	c.Until("both standbys have replayed the WAL", func() bool {
		return c.Query("a", "SELECT count(*)::text FROM pg_stat_replication WHERE replay_lsn = pg_current_wal_flush_lsn()")[0] == "2"
	})
	c.KillTree("a")
	c.AwaitNewPrimary("a")
	checkRowsOnPrimary(t, c, "acknowledged")
	c.Start("a")
	c.CheckHealthy()
	checkCopiedOrders(t, c, cluster.ABC...)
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
	prepareCopy(c)
	c.Exec("a", copyStatement(t))
}

// prepareCopy performs restartpoints, so that no recovery creates the template again. They also postpone the next timed ones.
func prepareCopy(c *cluster.Cluster) {
	c.Exec("a", "CHECKPOINT")
	awaitReplayOfA(c)
	c.Exec("b", "CHECKPOINT")
	c.Exec("c", "CHECKPOINT")
}

// copyStatement returns the statement that copies the files of the database original to the database shop.
func copyStatement(t *testing.T) string {
	const statement = "CREATE DATABASE shop TEMPLATE original"
	if pgtest.Major(t) < 15 {
		return statement // there is no other strategy
	}
	return statement + " STRATEGY FILE_COPY"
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
