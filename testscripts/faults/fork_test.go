package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsFork covers servers that diverged from the cluster's history without ramd's involvement, or that ramd did
// not create.
func TestFaultsFork(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Relaxed)
	for _, p := range []struct {
		rule string
		part func(c *Cluster)
	}{
		{"a standby that was manually cloned from another standby waits for a re-clone", clonedManually},
		{"a manually promoted standby rejoins when an operator discards its writes", promotedManually},
		{"three diverged nodes: the old primary and a manually promoted standby rejoin", forkOnThreeNodes},
		{"a standby with the history file of an unrelated timeline is re-cloned", strayHistory},
	} {
		c.Part(p.rule, func(*testing.T) { p.part(c) })
	}
}

// clonedManually replaces one standby with a copy of the other, including the source's configuration, name and slot.
func clonedManually(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	from, to := c.Others(primary)[0], c.Others(primary)[1]
	c.stopRamd(from, "--postgres")
	c.stopRamd(to, "--postgres")
	c.must(os.RemoveAll(c.DataDir(to)))
	if out, err := exec.Command("cp", "-a", c.DataDir(from), c.DataDir(to)).CombinedOutput(); err != nil {
		c.T().Fatalf("%v\n%s", err, out)
	}
	c.Start(to, from)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Await("the copy is reported", cluster.Blocked("node "+to, "a copy that ramd did not create"))
	c.CtlOK("reinit", to, "--auto-approve")
	c.CheckRecovered()
	c.KillHost(primary)
	c.AwaitNewPrimary(primary)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()
}

// promotedManually promotes a standby and writes to it while its ramd is frozen. It does not use Watch, whose check for
// overlapping primaries would fail here.
func promotedManually(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	writer := c.StartWriter(Pace{})
	c.AwaitAcknowledged(writer, 20)
	fork := c.Others(primary)[0]
	c.HostOf(fork).Signal(syscall.SIGSTOP, "/ramd ")
	table := c.promoteAndWrite(fork)
	c.HostOf(fork).ContAll()
	c.AwaitAcknowledged(writer, 20)
	c.discardFork(fork)
	c.checkForkDiscarded(writer, table)
}

// forkOnThreeNodes manually promotes a standby whose ramd is down, while the primary fails over to the other standby.
func forkOnThreeNodes(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	writer := c.StartWriter(Pace{})
	c.AwaitAcknowledged(writer, 20)
	fork, next := c.Others(primary)[0], c.Others(primary)[1]
	before := c.LastEvent()
	c.Kill9(fork)
	table := c.promoteAndWrite(fork)
	c.Net.Cut(fork)
	c.awaitSoleSyncStandby(before, next)
	c.AwaitAcknowledged(writer, 20)
	c.KillPostmaster(primary) // its ramd is needed for the quorum
	if got := c.AwaitNewPrimary(primary); got != next {
		c.T().Fatalf("the primary is %s, want %s, the only candidate\n%s", got, next, c.Dump())
	}
	c.AwaitAcknowledged(writer, 20)
	c.Repair()
	c.discardFork(fork)
	c.checkForkDiscarded(writer, table)
}

// awaitSoleSyncStandby waits for an event after seq that reports node as the only member of the sync set.
func (c *Cluster) awaitSoleSyncStandby(seq uint64, node string) {
	c.T().Helper()
	c.Until("commits wait for node "+node+" alone", func() bool {
		return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool {
			return e.Kind == state.EventSync && e.Message == "commits wait for standby "+node
		})
	})
}

// strayHistory gives a standby the history file of a timeline that branched off before its data.
func strayHistory(c *Cluster) {
	c.T().Helper()
	stray := c.Others(c.awaitStablePrimary())[0]
	timeline, err := cluster.Column[int64](c.Cluster, stray, "SELECT timeline_id FROM pg_control_checkpoint()")
	c.must(err)
	c.stopRamd(stray, "--postgres")
	history := filepath.Join(c.DataDir(stray), "pg_wal", fmt.Sprintf("%08X.history", timeline[0]+1))
	c.must(os.WriteFile(history, fmt.Appendf(nil, "%d\t0/100\tno recovery target specified\n", timeline[0]), 0o644))
	c.Start(stray)
	c.CheckRecovered()
}

// promoteAndWrite manually promotes a standby and writes rows to a new table that no other node has. It returns the
// table's name.
func (c *Cluster) promoteAndWrite(node string) (table string) {
	c.T().Helper()
	c.tables++
	table = fmt.Sprintf("forked_%d", c.tables)
	c.execOn(node, "SELECT pg_promote()")
	c.execOn(node, "SET synchronous_commit = local; CREATE TABLE "+table+" AS "+bulkRows)
	return table
}

// discardFork waits until the status reports that the node fork was promoted manually and is stopped. It then re-clones
// the node, which discards the node's writes.
func (c *Cluster) discardFork(fork string) {
	c.T().Helper()
	c.Until("node "+fork+" reports the choices", func() bool {
		s, _ := c.Status()
		return slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool {
			return n.Name == fork && n.State == status.NodeStopped && strings.Contains(n.Reason, "it was promoted manually")
		})
	})
	c.CtlOK("reinit", fork, "--auto-approve")
}

// checkForkDiscarded checks that the cluster is healthy, has all acknowledged writes, and has none of the writes made
// on the fork.
func (c *Cluster) checkForkDiscarded(writer *Writer, table string) {
	c.T().Helper()
	ledger := writer.Stop()
	s := c.CheckRecovered()
	c.CheckLedger(s.Primary, ledger)
	for _, name := range c.Nodes() {
		exists, err := cluster.Column[bool](c.Cluster, name, "SELECT to_regclass('"+table+"') IS NOT NULL")
		if err != nil || exists[0] {
			c.T().Errorf("node %s has rows that were written on a fork: %v, %v", name, exists, err)
		}
	}
	c.T().Log(ledger)
}

// bulkRows is a query whose result takes about 30 MB of WAL to store.
const bulkRows = "SELECT i, repeat(md5(i::text), 30) FROM generate_series(1, 30000) i"
