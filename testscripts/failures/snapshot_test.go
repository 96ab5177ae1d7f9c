package failures

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// commitRows creates a table with 5000 rows on a node.
func commitRows(c *cluster.Cluster, node, table string) {
	c.Exec(node, "CREATE TABLE "+table+" AS SELECT generate_series(1, 5000) AS n")
}

func checkRowsOnPrimary(t *testing.T, c *cluster.Cluster, table string) {
	t.Helper()
	if got := c.Query(c.Primary(), "SELECT count(*)::text FROM "+table); !slices.Equal(got, []string{"5000"}) {
		t.Errorf("the primary has %s of the 5000 acknowledged rows in %s", got, table)
	}
}

// awaitHeldPrimary waits until status gives one of the reasons why the primary is not started. It fails the test if that
// primary runs instead.
func awaitHeldPrimary(t *testing.T, c *cluster.Cluster, primary string, reasons ...string) {
	t.Helper()
	c.Await("status shows why "+primary+" is not started", func(s status.Status) error {
		if cluster.NodeStatus(s, primary).State == status.NodeRunning {
			t.Fatalf("node %s was started as the primary without the rows that it has acknowledged", primary)
		}
		text := strings.Join(s.Conditions.Texts(), "\n")
		if s.Failover != nil {
			text += s.Failover.WaitingFor
		}
		explained := slices.ContainsFunc(reasons, func(r string) bool { return strings.Contains(text, r) })
		if !explained || !strings.Contains(text, "start the missing standbys") {
			return fmt.Errorf("status shows %q", text)
		}
		return nil
	})
}

// acceptDataLoss begins a failover that may lose writes. A new leader rejects that until the nodes have had time to report.
func acceptDataLoss(c *cluster.Cluster, flags ...string) {
	args := append([]string{"failover", "--accept-data-loss", "--auto-approve", "--detach"}, flags...)
	c.Until("a failover begins", func() bool { return c.Ctl(args...).Code == 0 })
}

// snapshotPrimary takes a snapshot of a node that is the primary before and afterwards. The node is suspended meanwhile,
// which on a busy machine can take long enough for a failover.
func snapshotPrimary(c *cluster.Cluster) (primary string, snapshot cluster.Snapshot) {
	c.Until("a snapshot causes no failover", func() bool {
		primary = c.Primary()
		snapshot = c.TakeSnapshot(primary)
		c.CheckHealthy()
		return c.Primary() == primary
	})
	return primary, snapshot
}

const rolledBack = "its disks may have returned to an earlier state"

func TestPrimaryReturnsFromSnapshot(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())

	// While one standby is down, no failover is possible, so the leader has only the primary to start.
	c.Part("it is not restarted in its own term", func(t *testing.T) {
		primary, snapshot := snapshotPrimary(c)
		standbys := cluster.Except(cluster.ThreeNodes.Nodes, primary)
		commitRows(c, primary, "first")
		c.CheckHealthy()
		c.KillTree(cluster.ThreeNodes.Nodes...)
		snapshot.Restore()
		c.Start(primary, standbys[0])
		awaitHeldPrimary(t, c, primary, rolledBack)
		c.Start(standbys[1])
		c.AwaitNewPrimary(primary)
		c.CheckHealthy()
		checkRowsOnPrimary(t, c, "first")
	})
	// The snapshot shows a standby that has not used its permit to become the primary.
	c.Part("it is not promoted again", func(t *testing.T) {
		next := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0]
		snapshot := c.TakeSnapshot(next)
		c.CheckHealthy()
		c.CtlOK("switchover", "--to", next, "--auto-approve")
		commitRows(c, next, "second")
		c.CheckHealthy()
		c.KillTree(cluster.ThreeNodes.Nodes...)
		snapshot.Restore()
		c.Start(cluster.ThreeNodes.Nodes...)
		c.AwaitNewPrimary(next)
		c.CheckHealthy()
		checkRowsOnPrimary(t, c, "second")
	})
}

func TestPrimaryReturnsFromSnapshotWithoutItsStandby(t *testing.T) {
	t.Parallel()
	nodes := []string{"a", "b", "w"}
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: nodes, Witnesses: []string{"w"}, AutoFailover: true})
	primary, snapshot := snapshotPrimary(c)
	standby := cluster.Except(nodes, primary, "w")[0]
	commitRows(c, primary, "acknowledged")
	c.KillTree(nodes...)
	snapshot.Restore()

	c.Part("it waits for the standby or an operator", func(t *testing.T) {
		c.Start(primary, "w")
		awaitHeldPrimary(t, c, primary, rolledBack, "cannot be compared with that of "+standby)
		if r := c.Ctl("failover", "--auto-approve"); r.Code == 0 {
			t.Errorf("a failover that loses writes needs no consent: %s", r)
		}
	})
	c.Part("with consent it begins a new timeline, and the standby's WAL is kept", func(t *testing.T) {
		c.CtlOK("failover", "--accept-data-loss", "--auto-approve")
		c.AwaitPrimary(primary)
		c.ResetExpectedRows()
		c.Start(standby)
		c.CheckHealthy()
		if got := c.Query(standby, "SELECT (to_regclass('acknowledged') IS NULL)::text"); got[0] != "true" {
			t.Error("the standby still has rows that its primary lacks")
		}
		c.Until("the standby has saved the WAL with these rows", func() bool {
			kept, _ := filepath.Glob(c.DataDir(standby) + ".ram-wal-2*/0000*")
			return len(kept) > 0
		})
	})
}

// The old primary first replays the archive, which could have the commits that the missing standby has confirmed.
func TestPrimaryWithAnArchiveContinuesWithoutItsStandby(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, withArchive(t, cluster.ThreeNodes))
	commitRows(c, "a", "acknowledged")
	c.KillTree(cluster.ABC...)
	c.Start("a", "b")
	awaitHeldPrimary(t, c, "a", "cannot be compared with that of c")
	acceptDataLoss(c)
	c.AwaitPrimary("a")
	checkRowsOnPrimary(t, c, "acknowledged")
	c.Start("c")
	c.CheckHealthy()
}

// Only b, which confirms no commits, has the last WAL of the primary. It stays down while the primary returns without it.
func TestPrimaryBeginsATimelineWhileANodeIsUnseen(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{
		Nodes: []string{"a", "b", "c", "w"}, Witnesses: []string{"w"}, AutoFailover: true, Lease: 30 * time.Second,
		Node: map[string]string{"a": `zone = "x"`, "b": `zone = "x"`, "c": `zone = "y"`, "w": "zone = \"z\"\nwal = true"},
	})
	c.AwaitPrimary("a")
	c.KillTree("c", "w") // without a majority, no watermark shows the loss
	snapshot := c.TakeSnapshot("a")
	c.Exec("a", "SELECT pg_logical_emit_message(false, 'abandoned', repeat('x', 10000000))::text")
	c.Exec("a", "CHECKPOINT")
	end := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
	c.Until("b has the WAL that is abandoned", func() bool {
		return c.Query("b", "SELECT (pg_last_wal_receive_lsn() >= $1::text::pg_lsn)::text", end)[0] == "true"
	})
	c.KillTree("a", "b")
	snapshot.Restore()
	c.Start("a", "c", "w")
	primary := c.AwaitNewPrimary("")
	commitRows(c, primary, "acknowledged")
	c.KillTree(primary)
	c.Start("b")
	c.AwaitNewPrimary(primary)
	checkRowsOnPrimary(t, c, "acknowledged")
	c.Start(primary)
	c.CheckHealthy()
}

// The witness returns from a snapshot, the standby has been down since then, and the primary is lost. The watermark was
// only on the witness and the primary, so nothing shows the loss. It is reported as a possibility, and can be recovered.
func TestWitnessReturnsFromSnapshot(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	t.Run("the Raft directory is renamed", func(t *testing.T) {
		t.Parallel()
		c, old := failOverToSnapshotOfWitness(t)
		c.AwaitEvent(0, "rename the raft directory of node "+old)
		raft := filepath.Join(c.StateDir(old), "raft")
		if err := os.Rename(raft, raft+".old"); err != nil {
			t.Fatal(err)
		}
		c.Start(old)
		awaitSavedWAL(c, old)
	})
	t.Run("the Raft log is overwritten", func(t *testing.T) {
		t.Parallel()
		c, old := failOverToSnapshotOfWitness(t)
		c.Start(old)
		c.AwaitLog(old, "the Raft leader lacks changes that this node has applied")
		awaitSavedWAL(c, old)
	})
}

// failOverToSnapshotOfWitness returns a cluster and its old primary, which is down. Only that node has the last commits
// and the last Raft entries of its term.
func failOverToSnapshotOfWitness(t *testing.T) (c *cluster.Cluster, old string) {
	c = cluster.NewHealthy(t, cluster.Spec{
		Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, AutoFailover: true, Node: map[string]string{"w": "wal = true"},
	})
	snapshot := c.TakeSnapshot("w")
	c.AwaitLeaderOffPrimary()
	c.MoveLeader("w") // the standby sees the last election, so the two histories have different Raft terms
	old, seq := c.Primary(), c.LastEvent()
	standby := cluster.Except([]string{"a", "b"}, old)[0]
	c.KillTree(standby)
	commitRows(c, old, "acknowledged")
	c.AwaitEvent(seq, "node "+standby+" does not respond") // the change of the sync set precedes this by seconds
	c.KillTree(old, "w")
	snapshot.Restore()
	c.Start(standby, "w")
	c.AwaitEvent(0, "restored from a snapshot, commits may be missing that only node "+old+" has")
	c.ResetExpectedRows()
	return c, old
}

func awaitSavedWAL(c *cluster.Cluster, node string) {
	c.Until("the old primary has saved the WAL with these rows", func() bool {
		kept, _ := filepath.Glob(c.DataDir(node) + ".ram-wal-2*/0000*")
		return len(kept) > 0
	})
}
