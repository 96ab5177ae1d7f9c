package faults

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
)

// TestFaultsThatLast injects faults of the primary that leave its ramd and its server running, and demands commits
// before it repairs them.
func TestFaultsThatLast(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	for _, p := range []struct {
		rule    string
		nightly bool
		inject  func(primary string)
	}{
		{"a firewall drops PostgreSQL's port", false, func(primary string) {
			c.Net.Drop(Drop{Host: primary, Ports: []uint16{PostgresPort}})
		}},
		{"the WAL senders hang", false, c.suspendWALSenders},
		{"the WAL senders hang, and hold the slots that the standbys request again", true, func(primary string) {
			c.suspendWALSenders(primary)
			for _, standby := range c.Others(primary) {
				if c.HostOf(standby).Signal(syscall.SIGTERM, "walreceiver") != 1 {
					c.T().Fatalf("node %s has no WAL receiver\n%s", standby, c.Dump())
				}
			}
		}},
		{"the postmaster cannot fork", false, func(primary string) { c.must(c.limitProcesses(primary)) }},
		{"new sessions get no memory", true, func(primary string) { c.must(c.limitPostmaster(primary, "--data", 1)) }},
		{"the postmaster has no file descriptors", true, func(primary string) {
			c.must(c.limitPostmaster(primary, "--nofile", 3))
		}},
		{"ramd stops PostgreSQL, which has a stuck backend", true, func(primary string) {
			c.must(syscall.Kill(int(c.Connect(primary).PgConn().PID()), syscall.SIGSTOP))
			c.stopRamd(primary, "--postgres")
			c.AwaitLog(primary, "the shutdown of PostgreSQL makes no progress")
		}},
		{"the network drops large responses", true, func(primary string) {
			c.Net.Drop(Drop{Host: primary, Direction: Outbound, LongerThan: 1400})
		}},
		{"a firewall drops new connections to PostgreSQL", true, func(primary string) {
			c.Net.BlockPort(primary, PostgresPort)
		}},
		{"PostgreSQL's port loses a tenth of its responses", true, func(primary string) {
			c.Net.Drop(Drop{Host: primary, Direction: Outbound, Ports: []uint16{PostgresPort}, Percent: 10})
		}},
		{"the network drops large packets", true, func(primary string) { c.Net.Drop(Drop{Host: primary, LongerThan: 1000}) }},
		{"the network delays all packets", true, func(primary string) { c.Net.Latency(primary, 300*time.Millisecond) }},
	} {
		c.Part(p.rule, func(t *testing.T) {
			if p.nightly {
				testenv.Nightly(t)
			}
			replacedWhileFaultLasts(c, p.inject)
		})
	}
	c.Part("no server can fork, so health fails and the primary stays", func(t *testing.T) {
		testenv.Nightly(t)
		primary := c.awaitStablePrimary()
		before := c.LastEvent()
		for _, node := range append(c.Others(primary), primary) {
			c.must(c.limitProcesses(node))
		}
		c.AwaitHealthFailure("cannot start a process")
		time.Sleep(2 * c.timing.Lease) // the duration of the fault
		if out := c.Ctl("health").String(); strings.Contains(out, "firewall") || strings.Contains(out, "body length") {
			t.Errorf("health names a wrong cause: %s", out)
		}
		c.Repair() // in reverse order, so that no standby works before the primary does
		c.AwaitConverged()
		c.checkNewPrimaries(before, 0)
	})
	c.Part("a limit that follows the primary moves it once to each node", func(t *testing.T) {
		testenv.Nightly(t)
		c.awaitStablePrimary()
		before := c.LastEvent()
		// A switchover restarts the old primary, which ends its limit, as the departure of its clients would.
		for range 2 {
			old := c.awaitStablePrimary()
			c.must(c.limitProcesses(old))
			c.AwaitNewPrimary(old)
		}
		c.must(c.limitProcesses(c.awaitStablePrimary()))
		c.AwaitHealthFailure("cannot start a process")
		time.Sleep(2 * c.timing.Lease) // the duration of the fault
		c.Repair()
		c.AwaitConverged()
		c.checkNewPrimaries(before, 2)
	})
}

// Commits need a standby that has lost its data, and whose clone cannot begin.
func TestFaultsStandbyIsClonedFromABetterPrimary(t *testing.T) {
	testenv.Nightly(t)
	s := threeNodes.With("d")
	s.Cluster = "replication {\n  sync_standbys = 2\n}\n"
	c := formed(t, s, Relaxed)
	replacedWhileFaultLasts(c, func(primary string) {
		standby := c.Others(primary)[0]
		c.KillHost(standby)
		c.WipeData(standby)
		c.Net.Drop(Drop{Host: primary, Ports: []uint16{PostgresPort}})
		c.Start(standby)
	})
}

// suspendWALSenders stops the WAL senders of a primary with two standbys, until Repair.
func (c *Cluster) suspendWALSenders(primary string) {
	c.T().Helper()
	if c.HostOf(primary).Signal(syscall.SIGSTOP, "walsender") != 2 {
		c.T().Fatalf("node %s does not have two WAL senders\n%s", primary, c.Dump())
	}
}

// replacedWhileFaultLasts checks that a fault of the primary causes exactly one change of primary, and loses nothing.
func replacedWhileFaultLasts(c *Cluster, inject func(primary string)) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	before, injected := c.LastEvent(), time.Now()
	inject(old)
	c.AwaitNewPrimary(old)
	c.T().Logf("node %s was replaced after %s", old, time.Since(injected).Round(time.Second/10))
	c.AwaitAcknowledged(watch.Writer, 200)
	c.Repair()
	watch.Check()
	c.checkNewPrimaries(before, 1)
}

// checkNewPrimaries checks how often a primary was chosen after the event seq.
func (c *Cluster) checkNewPrimaries(seq uint64, want int) {
	c.T().Helper()
	got := 0
	for _, e := range c.Since(seq) {
		if e.Kind == state.EventPrimary {
			got++
		}
	}
	if got != want {
		c.T().Errorf("a primary was chosen %d times, want %d\n%s", got, want, c.Dump())
	}
}

func TestFaultsPacketLoss(t *testing.T) {
	c := formedWithEndpoint(t, withPoolers(withEndpoint(VirtualAddress, "")))
	// This is first, because the virtual address is on probation after any other fault.
	c.Part("a firewall drops only the virtual address", func(*testing.T) {
		holder := c.awaitHolder()
		c.awaitStablePrimary()
		time.Sleep(state.PathProbeInterval) // the other nodes probe the address once in that time
		before := c.LastEvent()
		c.Net.Drop(Drop{Host: holder, Destination: VirtualAddress})
		c.awaitHolder(holder)
		closeNow(c.connectToEndpoint(VirtualAddress, "--pooled").PgConn())
		c.Repair()
		c.AwaitConverged()
		c.checkNewPrimaries(before, 0)
	})
	c.Part("the primary holds the endpoint, and loses both", func(*testing.T) {
		// The first primary does not keep the endpoint if its pooler is slow to start.
		if holder := c.awaitHolder(); holder != c.awaitStablePrimary() {
			c.CtlOK("switchover", "--auto-approve", "--to", holder)
		}
		replacedWhileFaultLasts(c, func(primary string) {
			c.Net.Loss(primary, 20)
			c.awaitHolder(primary)
		})
	})
	c.Part("a standby loses the endpoint, and health fails", func(*testing.T) {
		holder := c.awaitHolder()
		if holder == c.awaitStablePrimary() {
			c.CtlOK("switchover", "--auto-approve")
			c.awaitStablePrimary()
		}
		before := c.LastEvent()
		c.Net.Loss(holder, 20)
		c.awaitHolder(holder)
		c.AwaitHealthFailure("loses or delays many packets")
		closeNow(c.connectToEndpoint(VirtualAddress, "--pooled").PgConn())
		c.Repair()
		c.AwaitConverged()
		c.checkNewPrimaries(before, 0)
	})
}

// shortStalls interrupts the primary's network repeatedly, each time for less than failover.detect. The pauses are such
// that the stalls begin at different offsets from a heartbeat.
func shortStalls(c *Cluster) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	w := c.StartWriter(longTimeout)
	before := c.LastEvent()
	for i := range 4 {
		c.AwaitAcknowledged(w, 20)
		time.Sleep(c.timing.Detect/2 + time.Duration(i)*c.timing.Detect/16) // the offset of the fault
		c.Net.Cut(primary)
		time.Sleep(c.timing.Detect * 7 / 10) // the duration of the fault
		c.Net.Heal()
	}
	c.AwaitAcknowledged(w, 20)
	c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
	c.checkNewPrimaries(before, 0)
}
