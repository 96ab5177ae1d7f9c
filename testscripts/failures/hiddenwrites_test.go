package failures

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// cascade has a standby d that streams from c.
var cascade = cluster.Spec{
	Nodes: []string{"a", "b", "c", "d", "w"}, Witnesses: []string{"w"},
	Node: map[string]string{"c": "priority = 0", "d": `upstream = "c"`},
}

// withArchive returns a spec with a WAL archive. A server that shuts down then begins a new segment, so two servers write
// their shutdown checkpoints at the same position.
func withArchive(t *testing.T, s cluster.Spec) cluster.Spec {
	t.Helper()
	_, url := cluster.EmptyRepository(t)
	s.Parameters += "archive_timeout = \"1h\"\n"
	s.Cluster = cluster.RepositoryAt(url) + "archive {\n  repository = \"main\"\n}\n"
	return s
}

// awaitReplay waits until the servers of the nodes have replayed all WAL of node a.
func awaitReplay(c *cluster.Cluster, nodes ...string) {
	position := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
	for _, node := range nodes {
		c.Until("node "+node+" has replayed the WAL of node a", func() bool {
			return c.Query(node, "SELECT (pg_last_wal_replay_lsn() >= '"+position+"')::text")[0] == "true"
		})
	}
}

// awaitReceipt waits until the server of a node has received all WAL of node a.
func awaitReceipt(c *cluster.Cluster, node string) {
	position := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
	c.Until("node "+node+" has received the WAL of node a", func() bool {
		return c.Query(node, "SELECT coalesce(pg_last_wal_receive_lsn() >= '"+position+"', false)::text")[0] == "true"
	})
}

// beginSegment creates the table orders, and makes the nodes replay into a new segment.
func beginSegment(c *cluster.Cluster, nodes ...string) {
	c.Exec("a", "CREATE TABLE orders (id int)")
	c.Exec("a", "SELECT pg_switch_wal()::text")
	c.Write()
	awaitReplay(c, nodes...)
}

// skipOrders makes a standby whose server runs without standby.signal miss 100 orders, and then stream again.
func skipOrders(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	c.PgCtl(node, "stop", "-w")
	c.Exec("a", "INSERT INTO orders SELECT generate_series(1, 100)")
	restartPrimary(c)
	startManually(t, c, node, true)
	c.Write()
	awaitReplay(c, node)
}

// wantOrdersAfterClone checks that ram clones a node, which then has all 100 orders.
func wantOrdersAfterClone(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	c.Until("node "+node+" is cloned", func() bool { return len(cluster.ActionPattern("clone").FindAllString(c.Log(node), -1)) > 1 })
	c.CheckHealthy()
	if got := c.Query(node, "SELECT count(*)::text FROM orders")[0]; got != "100" {
		t.Errorf("node %s has %s of 100 orders", node, got)
	}
}

// This test and the next two cover the accidents after which the latest WAL of a standby equals the primary's, although
// its data does not (S11).
func TestStandbyWithHiddenWritesAndNoStoredProof(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, withArchive(t, cluster.ThreeNodes))
	beginSegment(c, "b")
	stopNode(t, c, "b")
	startManually(t, c, "b", false)
	skipOrders(t, c, "b")
	c.PgCtl("b", "stop", "-w")
	c.WipeRamd("b")
	c.Start("b")
	wantOrdersAfterClone(t, c, "b")
}

func TestCascadingStandbyWhoseBoundaryThePrimaryHasRemoved(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cascade
	s.Parameters = "max_slot_wal_keep_size = \"4MB\"\nwal_keep_size = \"0\"\n"
	c := cluster.NewHealthy(t, withArchive(t, s))
	c.AwaitUpstream("c", "d")
	beginSegment(c, "c", "d")
	c.Stop("d")
	stopNode(t, c, "c")
	startManually(t, c, "c", false)
	c.Until("node d streams from node c", func() bool {
		return c.Query("c", "SELECT count(*)::text FROM pg_stat_replication WHERE state = 'streaming'")[0] == "1"
	})
	skipOrders(t, c, "c")
	for range 12 {
		c.Write()
		c.Exec("a", "SELECT pg_switch_wal()::text")
		c.Exec("a", "CHECKPOINT")
		awaitReplay(c, "c", "d")
	}
	c.Exec("d", "CHECKPOINT")
	c.Start("d", "c")
	wantOrdersAfterClone(t, c, "d")
}

// In an idle cluster, the checkpoint with which a standby begins to write has the position of the primary's next one.
func TestStandbyWhoseOwnCheckpointWasOverwritten(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	c.Exec("a", "CREATE TABLE orders AS SELECT generate_series(1, 100) id")
	c.Exec("a", "SELECT count(*)::text FROM orders")
	c.Exec("a", "CHECKPOINT")
	c.Stop("a", "b")
	time.Sleep(17 * time.Second) // the background writer logs the running transactions once more, within 15 s
	awaitReplay(c, "b")
	c.PgCtl("b", "stop", "-w")
	c.PgCtl("a", "stop", "-w")
	time.Sleep(time.Second) // the time in a checkpoint has no fraction
	startManually(t, c, "b", false)
	c.Psql("b", "SET synchronous_commit = local; TRUNCATE orders")
	c.PgCtl("b", "stop", "-w", "-m", "immediate")
	startManually(t, c, "a", false)
	c.Psql("a", "CREATE TABLE later AS SELECT generate_series(1, 5000)")
	startManually(t, c, "b", true)
	awaitReceipt(c, "b")
	c.PgCtl("b", "stop", "-w", "-m", "immediate")
	c.Start("a", "b")
	awaitDispute(c) // node c has streamed from the manually started primary
	c.CtlOK("failover", "--accept-data-loss", "--to", "a", "--auto-approve", "--detach")
	wantOrdersAfterClone(t, c, "b")
}

func TestUnprovenStandbyAndOperatorCommands(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)

	c.Part("a requested clone keeps the commits that only this node has", func(t *testing.T) {
		stopNode(t, c, "b")
		startManually(t, c, "b", false)
		c.Psql("b", "SET synchronous_commit = local; CREATE TABLE own AS SELECT 1")
		c.CtlOK("nodes", "reinit", "b", "--auto-approve", "--detach")
		c.Start("b")
		c.CheckHealthy()
		if kept := c.KeptData("b"); len(kept) != 1 {
			t.Errorf("node b keeps the data directories %v, want one", kept)
		}
	})
	c.Part("health fails while a pause leaves its server running", func(t *testing.T) {
		c.CtlOK("pause")
		c.Barrier(cluster.ABC...)
		c.PgCtl("c", "stop", "-w")
		startManually(t, c, "c", false)
		c.PgCtl("c", "stop", "-w")
		startManually(t, c, "c", true)
		c.Until("health names the unproven WAL", func() bool {
			r := c.Health()
			return r.Code != 0 && strings.Contains(r.Stdout, "can confirm commits and serve reads during the pause")
		})
		c.CtlOK("resume")
		c.CheckHealthy()
	})
}

// killDuringStart starts the ramd of a node, and kills all processes of the node as soon as a new postmaster exists.
func killDuringStart(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	options := filepath.Join(c.DataDir(node), "postmaster.opts")
	old, err := os.Stat(options)
	if err != nil {
		t.Fatal(err)
	}
	frozen := make(chan struct{})
	go func() {
		defer close(frozen)
		var ramd []cluster.Process
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			if len(ramd) == 0 {
				ramd = c.Processes(node)
			}
			if now, err := os.Stat(options); err == nil && !now.ModTime().Equal(old.ModTime()) {
				break
			}
		}
		for _, p := range ramd {
			_ = syscall.Kill(p.PID, syscall.SIGSTOP) // the process may have exited
		}
	}()
	c.Start(node)
	<-frozen
	c.KillTree(node)
}

func TestPowerFailureWhileRamStartsTheServer(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	c.Exec("a", "CHECKPOINT")
	c.Write()
	c.KillTree("a")
	killDuringStart(t, c, "a")
	c.Until("a failover begins", func() bool { return c.Ctl("failover", "--to", "b", "--auto-approve", "--detach").Code == 0 })
	c.AwaitNewPrimary("a")
	c.Start("a")
	c.CheckHealthy()
	wantClones(t, c, "a", 0)
}

func TestThePlanSaysWhyANodeIsBeingCloned(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.ThreeNodes
	s.Cluster = "replication {\n  clone_max_rate = \"4MB\"\n}\n"
	c := cluster.NewHealthy(t, s)
	before := c.LastEvent()
	c.Psql("b", "SELECT pg_promote()")
	c.Until("the plan has the reason for the clone", func() bool {
		return strings.Contains(c.Ctl("plan").Stdout, "it began because its data cannot be used: a server that ram did not control")
	})
	c.CheckHealthy()
	for _, e := range c.Since(before) {
		if strings.Contains(e.Message, "is stuck") {
			t.Errorf("an ordinary repair has raised an alarm: %s (%s)", e.Message, e.Reason)
		}
	}
}

// A crash resets the position of replay, so only the control file shows what the standby has replayed.
func TestCascadingStandbyThatCrashesAfterItsWALWasOverwritten(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cascade)
	c.AwaitUpstream("c", "d")
	c.Exec("a", "CREATE TABLE orders AS SELECT generate_series(1, 100) id")
	c.Exec("a", "VACUUM (FREEZE, ANALYZE) orders")
	c.Exec("a", "CHECKPOINT")
	awaitReplay(c, "c", "d")
	c.Exec("d", "CHECKPOINT")
	c.Stop("d")
	stopNode(t, c, "c")
	startManually(t, c, "c", false)
	c.Psql("c", "SET synchronous_commit = local; TRUNCATE orders")
	c.Until("node d has replayed the TRUNCATE", func() bool { return c.Query("d", "SELECT count(*)::text FROM orders")[0] == "0" })
	c.PgCtl("c", "stop", "-w")
	hasUnreplayedWAL := func() bool {
		return c.Query("d", "SELECT (pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn())::text")[0] == "true"
	}
	c.Until("node d has replayed the shutdown of node c", func() bool { return !hasUnreplayedWAL() })
	replayed := c.Query("d", "SELECT pg_last_wal_replay_lsn()::text")[0]
	c.Exec("a", "CREATE TABLE later AS SELECT generate_series(1, 20000)")
	startManually(t, c, "c", true)
	// Node d may never receive all of that WAL, because it disconnects whenever it reads an invalid record.
	c.Until("node d has overwritten the WAL that it had replayed", func() bool {
		return c.Query("d", "SELECT (pg_last_wal_receive_lsn() > '"+replayed+"')::text")[0] == "true"
	})
	c.PgCtl("d", "stop", "-w", "-m", "immediate")
	c.Start("c", "d")
	wantOrdersAfterClone(t, c, "d")
}
