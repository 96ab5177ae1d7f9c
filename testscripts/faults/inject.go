package faults

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
)

// KillPostmaster kills only the postmaster of a node.
func (c *Cluster) KillPostmaster(node string) {
	c.T().Helper()
	pid := c.Postmaster(node)
	if pid == 0 {
		c.T().Fatalf("no postmaster runs on node %s\n%s", node, c.Dump())
	}
	c.must(syscall.Kill(pid, syscall.SIGKILL))
}

// KillHost kills all processes on the host of a node simultaneously.
func (c *Cluster) KillHost(node string) {
	c.T().Helper()
	c.KillTree(node)
}

// rollBackPrimary takes a snapshot of the primary's disks, lets clients write, kills all hosts, and restores the
// snapshot. It starts the primary's host with one other, chosen by pick. Earlier faults are repaired first, because a
// commit does not survive the loss of all its copies.
func (c *Cluster) rollBackPrimary(_ string, pick uint64) {
	c.T().Helper()
	c.Repair()
	snapshot := c.TakeSnapshot(c.AwaitConverged().Primary)
	primary := c.AwaitConverged().Primary
	time.Sleep(time.Duration(100+pick%6000) * time.Millisecond)
	c.KillTree(c.names...)
	snapshot.Restore()
	c.SyncVolumes()
	c.walDamaged = true
	others := c.Others(primary)
	c.Start(primary, others[pick%uint64(len(others))])
}

// stopRamd runs ramd stop on a node and waits for its ramd to exit. PostgreSQL keeps running unless a flag stops it.
func (c *Cluster) stopRamd(node string, flags ...string) {
	c.T().Helper()
	if r := c.Ramd(node, append([]string{"stop"}, flags...)...); r.Code != 0 {
		c.T().Fatalf("ramd stop on node %s: %s\n%s", node, r, c.Dump())
	}
	c.AwaitExit(node)
}

// Repair clears all faults, and starts ramd wherever it is not running.
func (c *Cluster) Repair() {
	c.T().Helper()
	c.endFaults()
	c.Start(c.Others(c.Running()...)...)
	c.runRepairQueries()
}

// endFaults heals the network, frees and repairs the disks, and resumes frozen processes.
func (c *Cluster) endFaults() {
	for _, repair := range slices.Backward(c.repairs) {
		repair()
	}
	c.repairs = nil
	c.Net.Heal()
	c.FreeDisks()
	for _, name := range c.names {
		c.HostOf(name).ContAll()
	}
}

// AwaitAcknowledged waits until the given number of additional writes of w have been acknowledged.
func (c *Cluster) AwaitAcknowledged(w *Writer, more int64) {
	c.T().Helper()
	goal := w.Acknowledged() + more
	c.Until(fmt.Sprintf("%d more writes are acknowledged", more), func() bool { return w.Acknowledged() >= goal })
}

// MoveLeaderToPrimary kills the Raft leader's ramd until the primary's ramd is elected, and returns that node once all
// nodes are reporting. The cluster is paused meanwhile, because otherwise leadership moves off the primary's host
// within a second. Leadership moves again once the pause ends, so the caller must inject its fault immediately.
func (c *Cluster) MoveLeaderToPrimary() string {
	c.T().Helper()
	for range 20 {
		primary := c.AwaitConverged().Primary
		c.CtlOK("pause", "--reason", "moving the Raft leader to the primary's host")
		for leader := c.awaitReports(); leader != primary; leader = c.awaitReports() {
			c.ReplaceLeader(leader)
		}
		c.CtlOK("resume")
		if s, ok := c.Status(); ok && s.Raft.Leader == primary && s.Primary == primary {
			return primary
		}
	}
	c.T().Fatalf("the Raft leader is never on the primary's host\n%s", c.Dump())
	return ""
}

// awaitReports waits until the Raft leader has received a new report from every node, and returns the leader.
func (c *Cluster) awaitReports() string {
	c.T().Helper()
	return c.AwaitReported("the Raft leader has reports from every node", func(s status.Status) error {
		if s.Raft.Leader == "" {
			return errors.New("there is no leader")
		}
		return nil
	}).Raft.Leader
}
