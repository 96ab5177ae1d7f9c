package faults

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

var threeNodes = cluster.Spec{Nodes: []string{"a", "b", "c"}}

// parallel is like New, and also marks the test as parallel.
func parallel(t *testing.T, s cluster.Spec, timing Timing) *Cluster {
	t.Helper()
	Need(t)
	t.Parallel()
	return New(t, s, timing)
}

// formed is like parallel, and also starts the cluster and waits until it has converged.
func formed(t *testing.T, s cluster.Spec, timing Timing) *Cluster {
	t.Helper()
	c := parallel(t, s, timing)
	c.Form()
	return c
}

// longTimeout is the pace of a client that waits for a slow server instead of reconnecting.
var longTimeout = Pace{Timeout: cluster.Timeout}

// TestFaultsWithoutFailover injects faults that either do not justify a failover or leave no standby to promote.
func TestFaultsWithoutFailover(t *testing.T) {
	c := formed(t, threeNodes, LongLease)
	for _, p := range []struct {
		rule string
		part func(c *Cluster)
	}{
		{"standby cut off: writes continue", standbyCutOff},
		{"short stalls of the primary's network: it stays", shortStalls},
		{"a standby with a blocked Raft port is unhealthy, and not counted on", raftPortBlocked},
		{"a commit without its standby is not acknowledged", commitWithoutStandby},
		{"ramd of the primary replaced: its PostgreSQL keeps running", ramdReplaced},
		{"ramd of the primary frozen for longer than detect: its PostgreSQL keeps running", ramdFrozen},
		{"the host of a standby is lost: its readers move to another server", readersLoseTheirHost},
		{"all hosts lose power", allHostsLosePower},
	} {
		c.Part(p.rule, func(*testing.T) { p.part(c) })
	}
}

func standbyCutOff(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 50)
	standbys, before := c.Others(c.Primary()), c.LastEvent()

	c.Net.Cut(standbys[0])
	c.awaitSoleSyncStandby(before, standbys[1])
	c.AwaitAcknowledged(watch.Writer, 50)

	c.Net.Heal()
	c.AwaitAcknowledged(watch.Writer, 50)
	watch.Check()
}

func commitWithoutStandby(c *Cluster) {
	c.T().Helper()
	w := c.StartWriter(longTimeout)
	c.AwaitAcknowledged(w, 10)
	primary := c.Primary()

	for _, standby := range c.Others(primary) {
		if c.HostOf(standby).Signal(syscall.SIGSTOP, "walreceiver") != 1 {
			c.T().Fatalf("no walreceiver on %s\n%s", standby, c.Dump())
		}
	}
	c.Until("a commit returns because its wait for a standby was canceled", func() bool {
		_, err := cluster.Column[bool](c.Cluster, primary,
			"SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'INSERT%'")
		return err == nil && w.uncertain.Load() > 0
	})
	for _, standby := range c.Others(primary) {
		c.HostOf(standby).Signal(syscall.SIGCONT, "walreceiver")
	}
	c.AwaitAcknowledged(w, 10)

	l := w.Stop()
	uncertain := slices.IndexFunc(l.Writes, func(w Write) bool {
		return w.Outcome == Maybe && strings.Contains(w.Reason, "canceling wait for synchronous replication")
	})
	if uncertain < 0 {
		c.T().Errorf("the ledger (%s) has no write that returned with PostgreSQL's warning", l)
	}
	c.CheckLedger(c.CheckRecovered().Primary, l)
}

func ramdReplaced(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	primary := c.Primary()
	c.Kill9(primary)
	time.Sleep(c.timing.Detect) // the duration of the fault
	c.Start(primary)
	c.AwaitConverged()
	c.AwaitAcknowledged(watch.Writer, 20)
	if tenures := watch.Check().Tenures(); len(tenures) != 1 {
		c.T().Errorf("writes were acknowledged by %q, want one server while its ramd is replaced", tenures)
	}
}

func ramdFrozen(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	c.HostOf(primary).Signal(syscall.SIGSTOP, "ramd start")
	time.Sleep(c.timing.Detect + 2*time.Second) // the duration of the fault
	c.Repair()
	c.AwaitAcknowledged(watch.Writer, 20)
	if tenures := watch.Check().Tenures(); len(tenures) != 1 {
		c.T().Errorf("writes were acknowledged by %q, want one server while its ramd is frozen", tenures)
	}
}

func allHostsLosePower(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Net.Cut(c.Nodes()...)
	for _, name := range c.Nodes() {
		shared := sharedBy(c.HostOf(name).PIDs()...)
		if len(shared.files) == 0 || len(shared.segments) == 0 {
			c.T().Errorf("PostgreSQL of node %s shares no memory: %v", name, shared)
		}
		c.KillHost(name)
		if left := shared.left(); len(left) > 0 {
			c.T().Errorf("shared memory remains after the host of node %s was killed: %q", name, left)
		}
	}
	c.Repair()
	c.AwaitAcknowledged(watch.Writer, 20)
	watch.Check()
}
