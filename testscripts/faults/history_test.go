package faults

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// orders is a cluster of the nodes a, b and c with an archive, whose first primary is a. Its table orders has a primary
// key.
//
// Its tests cover safety rule S11. In each, a node gets data that is not the cluster's, and the test then depends on that
// node. They assert only outcomes, and so hold for any way of repairing the node.
type orders struct {
	*Cluster
	repository string
	// acknowledged is the number of rows that orders must have.
	acknowledged int
}

// newOrders forms a cluster. nodeC has additional lines for the block of node c.
func newOrders(t *testing.T, nodeC string) *orders {
	t.Helper()
	dir, url := cluster.EmptyRepository(t)
	s := threeNodes
	s.Node = map[string]string{"c": nodeC}
	s.Parameters = "archive_timeout = \"1h\"\n" // only the test switches segments
	s.Cluster = cluster.RepositoryAt(url) + "archive {\n  repository = \"main\"\n}\n"
	o := &orders{Cluster: formed(t, s, Relaxed), repository: dir}
	if primary := o.awaitStablePrimary(); primary != "a" {
		t.Fatalf("the first primary is %s, want a", primary)
	}
	// A checkpoint writes older tables first, and at its slowest ten pages a second. The ballast thus keeps the pages of
	// orders dirty during the first checkpoint of a new primary.
	o.ExecPrimary("CREATE TABLE ballast (n int) WITH (fillfactor = 10, autovacuum_enabled = off); " +
		"CREATE TABLE orders (id int PRIMARY KEY) WITH (autovacuum_enabled = off)")
	return o
}

// commit inserts rows on the primary, each in its own transaction.
func (o *orders) commit(count int) {
	o.T().Helper()
	var statements []string
	for range count {
		o.acknowledged++
		statements = append(statements, fmt.Sprintf("INSERT INTO orders VALUES (%d)", o.acknowledged))
	}
	o.exec(o.Superuser(), statements...)
}

// load inserts 1,000 rows into the empty table on node a, and waits until the standbys have replayed them.
func (o *orders) load() {
	o.T().Helper()
	o.acknowledged = 1000
	o.ExecPrimary("INSERT INTO ballast SELECT generate_series(1, 15000); INSERT INTO orders SELECT generate_series(1, 1000)")
	o.awaitReplayed("b", "c")
}

// awaitReplayed waits until standbys have replayed the WAL of node a.
func (o *orders) awaitReplayed(standbys ...string) {
	o.T().Helper()
	o.Until("the standbys have replayed the WAL of node a", func() bool { return o.awaitReplay("a", standbys...) == nil })
}

// beginSegment makes all nodes continue at the start of a WAL segment.
func (o *orders) beginSegment() {
	o.T().Helper()
	o.ExecPrimary("SELECT pg_switch_wal()")
	o.commit(1)
	o.awaitReplayed("b", "c")
}

// lose cuts the power of a node's host.
func (o *orders) lose(node string) {
	o.T().Helper()
	o.Net.Cut(node)
	o.KillHost(node)
}

// count returns the number of rows that a kind of scan finds on a node.
func (o *orders) count(node, settings string) string {
	o.T().Helper()
	found, err := o.tryQuery(node, settings+"SELECT count(*) FROM orders WHERE id > 0")
	if err != nil {
		o.T().Fatalf("node %s: %v\n%s", node, err, o.Dump())
	}
	return found
}

// checkRows ends the test unless every kind of scan finds the acknowledged rows on a node.
func (o *orders) checkRows(node string) {
	o.T().Helper()
	for _, settings := range []string{sequentialScan, indexScan, indexOnlyScan} {
		if got := o.count(node, settings); got != fmt.Sprint(o.acknowledged) {
			o.T().Fatalf("node %s has %s of %d acknowledged rows after %s\n%s", node, got, o.acknowledged, settings, o.Dump())
		}
	}
}

// checkRepaired repairs all faults, and waits until the cluster has recovered without an operator. It checks that no node
// and no archive has WAL outside the history, and that every node would have all rows as the primary.
func (o *orders) checkRepaired() {
	o.T().Helper()
	o.Repair()
	primary := o.CheckRecovered().Primary
	o.checkRows(primary)
	l, err := o.lineageOf(primary)
	o.must(err)
	if err := o.checkNoStrayWAL(l, o.Nodes()...); err != nil {
		o.T().Error(err)
	}
	if err := o.compareWithPrimary(primary, o.Others(primary)...); err != nil {
		o.T().Error(err)
	}
	o.ArchiveWAL()
	for name, file := range archivedWAL(o.repository) {
		if l.excludes(file) {
			o.T().Errorf("the archive has %s, outside the history %+v", name, l.TimelineHistory)
		}
	}
}

// switchOverTo makes a node the primary, and checks its rows.
func (o *orders) switchOverTo(node string) {
	o.T().Helper()
	// ram rejects a switchover while it changes the sync set.
	o.Until("ram accepts a switchover to node "+node, func() bool {
		return o.Ctl("switchover", "--to", node, "--auto-approve").Code == 0
	})
	o.AwaitPrimary(node)
	o.checkRows(node)
}

// A leftover of the timeline that the standby has begun must not make it look more advanced than the other standby.
func TestFaultsManuallyPromotedStandbyDoesNotWinALaterFailover(t *testing.T) {
	o := newOrders(t, "")
	_, _ = o.tryQuery("b", "SELECT pg_promote()") // ramd may stop the server before it responds
	o.awaitServerLog("b", "selected new timeline ID")
	o.Barrier("b")
	o.CheckRecovered()
	l, err := o.lineageOf("a")
	o.must(err)
	if err := o.checkNoStrayWAL(l, "b"); err != nil {
		t.Error(err)
	}

	o.stopReplication("b", "a")
	o.commit(100)
	o.lose("a")
	o.checkRows(o.AwaitNewPrimary("a"))
	o.checkRepaired()
}

// With an archive, each shutdown checkpoint is at the start of a new segment. The standby's own checkpoint then has the
// same position as that of the primary in the switchover.
func TestFaultsStandbyWithItsOwnShutdownCheckpointGetsAllCommits(t *testing.T) {
	o := newOrders(t, "")
	o.beginSegment()
	before := o.LastEvent()
	o.startWithoutSignal("b")
	o.manually("b", "stop")
	o.awaitSoleSyncStandby(before, "c")
	o.commit(100)
	o.switchOverTo("c")

	o.checkRepaired()
	o.switchOverTo("b")
}

// The standby's own shutdown checkpoint is in a segment that the primary has not reached.
func TestFaultsStandbyThatIsAheadOfThePrimaryDoesNotWinAFailover(t *testing.T) {
	for name, returnsFirst := range map[string]bool{"ramd returns before the loss": true, "ramd returns after the loss": false} {
		t.Run(name, func(t *testing.T) {
			o := newOrders(t, "")
			o.beginSegment()
			before := o.LastEvent()
			o.startWithoutSignal("b")
			o.manually("b", "stop")
			o.putSignalBack("b")
			o.manually("b", "start")
			o.awaitSoleSyncStandby(before, "c")
			if returnsFirst {
				o.Start("b")
				o.Barrier("b")
			}

			o.commit(100)
			o.lose("a")
			if !returnsFirst {
				o.Start("b")
			}
			o.checkRows(o.AwaitNewPrimary("a"))
			o.checkRepaired()
		})
	}
}

// The standby's commits are on the primary's timeline, so no history file shows that they exist. They are the only copy
// (S7), and must survive the repair.
func TestFaultsCommitsOfAStandbyWithoutItsSignalAreKept(t *testing.T) {
	testenv.Nightly(t)
	for name, putsBack := range map[string]bool{"the file stays removed": false, "the file is put back": true} {
		t.Run(name, func(t *testing.T) {
			o := newOrders(t, "")
			o.beginSegment()
			o.startWithoutSignal("b")
			o.execOn("b", "SET synchronous_commit = local; INSERT INTO orders VALUES (-1)")
			o.manually("b", "stop")
			if putsBack {
				o.putSignalBack("b")
				o.manually("b", "start")
			}
			o.commit(100)

			o.checkRepaired()
			o.Await("node b reports the files with its commit", func(s status.Status) error {
				kept := cluster.NodeStatus(s, "b").Kept
				if !slices.ContainsFunc(kept, func(k pg.KeptFiles) bool { return !k.Temporary }) {
					return fmt.Errorf("it keeps %+v, and has the directories %q", kept, o.SiblingDirs("b"))
				}
				return nil
			})
		})
	}
}

// The pages of the index are still dirty from replay, so no WAL records that the query marks their entries as dead.
func TestFaultsPrimaryThatIsCutOffBeforeItsFirstCheckpointKeepsItsIndex(t *testing.T) {
	o := newOrders(t, "")
	o.load()
	o.CtlOK("switchover", "--to", "b", "--auto-approve")
	o.awaitStablePrimary()
	conn, err := o.connectLocally("b")
	o.must(err)
	defer closeNow(conn)

	o.Net.Cut("b")
	o.must(o.commitAndCancel("b", conn, "DELETE FROM orders"))
	if got := o.count("b", indexScan); got != "0" {
		t.Fatalf("node b has %s rows after the canceled wait of a DELETE, want 0", got)
	}
	_, err = execute(conn, "CHECKPOINT") // completes the first checkpoint, which writes the marks
	o.must(err)
	o.checkRows(o.AwaitNewPrimary("b"))

	o.checkRepaired()
	o.switchOverTo("b")
	if _, err := o.tryQuery("b", "INSERT INTO orders VALUES (1)"); err == nil {
		t.Error("the primary key on node b accepts a duplicate")
	}
}

// The rows are deleted before the last common checkpoint, so no later WAL record names their pages.
func TestFaultsStandbyThatHasReadALostCommitKeepsItsRows(t *testing.T) {
	o := newOrders(t, "priority = 0\n")
	o.load()
	conn := o.beginSpanningDelete("a", "orders")
	o.awaitReplayed("b", "c")

	o.stopReplication("b", "a")
	o.must(o.commitAndCancel("a", conn, "COMMIT"))
	o.Until("node c has replayed the DELETE", func() bool { return o.count("c", sequentialScan) == "0" })
	o.execOn("c", "CHECKPOINT") // writes the hint bits, as any restartpoint does
	o.lose("a")
	primary := o.AwaitNewPrimary("a")
	if o.count(primary, sequentialScan) == "0" {
		o.acknowledged = 0 // the DELETE was not acknowledged, so it may or may not survive
	}
	o.checkRepaired()
	o.checkRows("c")
}
