package faults

import (
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// TestFaultsStoppedProcess stops one process of PostgreSQL while its postmaster accepts connections. That must be
// reported, and block neither commits nor a later failover.
func TestFaultsStoppedProcess(t *testing.T) {
	testenv.Nightly(t)
	s := threeNodes
	s.Parameters += "      archive_mode = \"always\"\n      archive_command = \"test -f %p\"\n"
	c := formed(t, s, Relaxed)
	for _, p := range []struct {
		role           role
		process, shown string
	}{
		{ofStandby, "startup", "WAL replay has made no progress"},
		{ofStandby, "walreceiver", "the walreceiver process is stopped"},
		{ofStandby, "checkpointer", "the checkpointer process is stopped"},
		{ofStandby, "archiver", "the archiver process is stopped"},
		{ofPrimary, "walsender", "the walsender process is stopped"},
		{ofPrimary, "walwriter", "the walwriter process is stopped"},
		{ofPrimary, "checkpointer", "the checkpointer process is stopped"},
		{ofPrimary, "archiver", "the archiver process is stopped"},
	} {
		c.Part(p.process+" of "+p.role.String(), func(*testing.T) {
			primary, node := c.awaitStablePrimary(), c.find(p.role, 0)
			// A process that is stopped while it holds a lock blocks the whole server, so the writer starts afterwards.
			c.must(syscall.Kill(c.FindProcess(node, "postgres: ", p.process).PID, syscall.SIGSTOP))
			watch := c.Watch(Pace{})
			c.awaitNode(node, "is unhealthy", func(n status.NodeStatus) bool {
				return !n.Healthy && strings.Contains(n.Reason, p.shown)
			})
			c.AwaitAcknowledged(watch.Writer, 20)
			c.KillHost(primary)
			c.AwaitNewPrimary(primary)
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Repair()
			watch.Check()
		})
	}
}
