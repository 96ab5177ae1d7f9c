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

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// TestFaultsFork covers servers that diverged from the cluster's history without ramd's involvement, or that ramd did
// not create.
func TestFaultsFork(t *testing.T) {
	thorough(t)
	c := formed(t, threeNodes, Relaxed)
	for _, p := range []struct {
		rule string
		part func(c *Cluster)
	}{
		{"a standby that was cloned from a standby manually follows, also after a failover", clonedManually},
		{"a manually promoted standby rejoins when an operator discards its writes", promotedManually},
		{"three diverged nodes: the old primary and a manually promoted standby rejoin", forkOnThreeNodes},
		{"a standby whose WAL leads where its data do not gets a new copy", strayHistory},
	} {
		c.Part(p.rule, func(*testing.T) { p.part(c) })
	}
}

// clonedManually replaces one standby with a copy of the other, including the source's configuration, name and slot.
func clonedManually(c *Cluster) {
	c.T().Helper()
	primary := c.settled()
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
	c.CheckRecovered()
	c.KillHost(primary)
	c.AwaitNewPrimary(primary)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()
}

// promotedManually writes to a standby that was promoted while its ramd was briefly unable to observe it. A check for
// overlapping primaries would fail here.
func promotedManually(c *Cluster) {
	c.T().Helper()
	primary := c.settled()
	writer := c.StartWriter(Pace{})
	c.AwaitAcknowledged(writer, 20)
	fork := c.Others(primary)[0]
	c.HostOf(fork).Signal(syscall.SIGSTOP, "/ramd ")
	own := c.forkOff(fork)
	c.HostOf(fork).ContAll()
	c.AwaitAcknowledged(writer, 20)
	c.discardFork(fork)
	c.withoutFork(writer, own)
}

// forkOnThreeNodes manually promotes a standby unobserved, while the primary fails over to the other standby.
func forkOnThreeNodes(c *Cluster) {
	c.T().Helper()
	primary := c.settled()
	writer := c.StartWriter(Pace{})
	c.AwaitAcknowledged(writer, 20)
	fork, next := c.Others(primary)[0], c.Others(primary)[1]
	before := c.LastEvent()
	c.Kill9(fork)
	own := c.forkOff(fork)
	c.Net.Cut(fork)
	c.awaitSoleSyncStandby(before, next)
	c.AwaitAcknowledged(writer, 20)
	c.KillPostmaster(primary) // its ramd has to vote
	if got := c.AwaitNewPrimary(primary); got != next {
		c.T().Fatalf("the primary is %s, and only %s can be\n%s", got, next, c.Dump())
	}
	c.AwaitAcknowledged(writer, 20)
	c.Repair()
	c.discardFork(fork)
	c.withoutFork(writer, own)
}

// awaitSoleSyncStandby waits for an event after seq by which the sync set consists of one node.
func (c *Cluster) awaitSoleSyncStandby(seq uint64, node string) {
	c.T().Helper()
	c.until("commits wait for node "+node+" alone", func() bool {
		return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool {
			return e.Kind == state.EventSync && e.Message == "commits wait for 1 of "+node
		})
	})
}

// strayHistory gives a standby the history file of a timeline that branched off before its data.
func strayHistory(c *Cluster) {
	c.T().Helper()
	stray := c.Others(c.settled())[0]
	on, err := cluster.Column[int64](c.Cluster, stray, "SELECT timeline_id FROM pg_control_checkpoint()")
	c.must(err)
	c.stopRamd(stray, "--postgres")
	history := filepath.Join(c.DataDir(stray), "pg_wal", fmt.Sprintf("%08X.history", on[0]+1))
	c.must(os.WriteFile(history, fmt.Appendf(nil, "%d\t0/100\tno recovery target specified\n", on[0]), 0o644))
	c.Start(stray)
	c.CheckRecovered()
}

// forkOff manually promotes a standby and writes rows to a new table that no other node has. It returns the table's
// name.
func (c *Cluster) forkOff(node string) (own string) {
	c.T().Helper()
	c.tables++
	own = fmt.Sprintf("forked_%d", c.tables)
	c.execOn(node, "SELECT pg_promote()")
	c.execOn(node, "SET synchronous_commit = local; CREATE TABLE "+own+" AS "+bulkRows)
	return own
}

// discardFork waits until the status offers a choice about a manually promoted node, and discards that node's writes.
func (c *Cluster) discardFork(fork string) {
	c.T().Helper()
	c.until("node "+fork+" reports the choices", func() bool {
		s, _ := c.Status()
		return slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool {
			return n.Name == fork && n.State == status.NodeStopped && strings.Contains(n.Reason, "it was promoted manually")
		})
	})
	c.CtlOK("reinit", fork, "--auto-approve")
}

// withoutFork checks that the cluster is healthy, has all acknowledged writes, and has none of the writes made on the
// fork.
func (c *Cluster) withoutFork(writer *Writer, own string) {
	c.T().Helper()
	ledger := writer.Stop()
	s := c.CheckRecovered()
	c.CheckLedger(s.Primary, ledger)
	for _, name := range c.Nodes() {
		there, err := cluster.Column[bool](c.Cluster, name, "SELECT to_regclass('"+own+"') IS NOT NULL")
		if err != nil || there[0] {
			c.T().Errorf("node %s has rows that were written on a fork: %v, %v", name, there, err)
		}
	}
	c.T().Log(ledger)
}

// bulkRows is about 30 MB of WAL.
const bulkRows = "SELECT i, repeat(md5(i::text), 30) FROM generate_series(1, 30000) i"
