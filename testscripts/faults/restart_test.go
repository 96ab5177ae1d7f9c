package faults

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsHostsRestartInEveryOrder kills all hosts simultaneously and restarts them one by one. A server with every
// write must become the primary, not simply the first to return.
func TestFaultsHostsRestartInEveryOrder(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Defaults)
	for _, order := range [][]string{
		{"a", "b", "c"},
		{"a", "c", "b"},
		{"b", "a", "c"},
		{"b", "c", "a"},
		{"c", "a", "b"},
		{"c", "b", "a"},
	} {
		c.Part(strings.Join(order, " "), func(*testing.T) {
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Net.Cut(c.Nodes()...)
			for _, name := range c.Nodes() {
				c.KillHost(name)
			}
			c.Net.Heal()
			for _, name := range order {
				c.Start(name)
				c.Until("ramd of node "+name+" listens", func() bool {
					conn, err := c.Client.Dial(c.T().Context(), "tcp", c.Addr(name))
					return err == nil && conn.Close() == nil
				})
				time.Sleep(time.Second) // the fault: the next host is late
			}
			c.AwaitAcknowledged(watch.Writer, 20)
			watch.Check()
		})
	}
}

// TestFaultsTwoOfThreeHosts loses two of three hosts. Writes stop until one of them returns, and then resume without
// the other. A primary that has restarted needs consent for that.
func TestFaultsTwoOfThreeHosts(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Relaxed)
	for _, f := range []struct {
		rule string
		// lost selects the hosts that fail, and back selects the hosts that restart first.
		lost, back func(primary string, standbys []string) []string
	}{
		{
			"both standbys lost, one back",
			func(_ string, standbys []string) []string { return standbys },
			func(_ string, standbys []string) []string { return standbys[:1] },
		}, {
			"primary and a standby lost, the standby back",
			func(primary string, standbys []string) []string { return []string{primary, standbys[0]} },
			func(_ string, standbys []string) []string { return standbys[:1] },
		}, {
			"primary and a standby lost, the primary back",
			func(primary string, standbys []string) []string { return []string{primary, standbys[0]} },
			func(primary string, _ []string) []string { return []string{primary} },
		},
	} {
		c.Part(f.rule, func(*testing.T) {
			primary := c.awaitStablePrimary()
			standbys := c.Others(primary)
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			// Both fail at once. Otherwise the second could become the primary before it fails.
			failed := f.lost(primary, standbys)
			c.Net.Cut(failed...)
			c.KillTree(failed...)
			c.Net.Heal()
			lost := time.Now()
			time.Sleep(c.timing.Lease + 2*time.Second) // the duration of the fault
			back := time.Now()
			returned := f.back(primary, standbys)
			c.Start(returned...)
			if returned[0] == primary {
				// Only the missing standby can show that the primary has not returned from a snapshot.
				c.Until("an operator lets the primary continue", func() bool {
					return strings.Contains(c.Ctl("status").Stdout, "cannot be compared with that of "+standbys[0])
				})
				c.CtlOK("failover", "--accept-data-loss", "--auto-approve")
			}
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Repair()
			for _, w := range watch.Check().Writes {
				if w.Outcome == Acknowledged && w.Sent.After(lost) && w.Ended.Before(back) {
					c.T().Fatalf("write %d was acknowledged by one host of three: %s", w.Number, w.Tenure)
				}
			}
		})
	}
}

// TestFaultsFailoverDuringChange injects a fault on the primary during a cluster change.
func TestFaultsFailoverDuringChange(t *testing.T) {
	testenv.Nightly(t)
	base := threeNodes.With("d")
	c := formed(t, base, Relaxed)
	replication := func(lines string) func() {
		return func() {
			s := base
			s.Cluster = "  replication {\n" + lines + "  }\n"
			c.applyDetached(s)
		}
	}
	for _, f := range []struct {
		rule   string
		begin  func()
		delay  time.Duration
		inject func(primary string)
	}{
		{"at the start of a rolling restart", func() { c.detached("restart") }, 100 * time.Millisecond, c.KillPostmaster},
		{"in the middle of a rolling restart", func() { c.detached("restart") }, 2 * time.Second, c.KillHost},
		{"immediately after raising sync_standbys", replication("    sync_standbys = 2\n"), 0, c.KillHost},
		{
			"shortly after lowering sync_standbys", replication("    sync_standbys = 1\n"), 50 * time.Millisecond,
			c.KillPostmaster,
		},
		{
			"shortly after raising sync_standbys", replication("    sync_standbys = 2\n"), 150 * time.Millisecond,
			c.KillPostmaster,
		},
		{"while a standby is re-cloned", func() { c.detached("reinit", c.Others(c.Primary())[0]) }, time.Second, c.KillHost},
	} {
		c.Part(f.rule, func(*testing.T) {
			c.injectDuring(f.begin, f.delay, f.inject)
		})
	}
	c.Part("a node is removed, and rejoins", func(*testing.T) {
		c.injectDuring(func() {
			standbys := c.Others(c.Primary())
			c.removed = standbys[len(standbys)-1:]
			c.applyDetached(base.Without(c.removed...), "--allow-destroy")
		}, 100*time.Millisecond, c.KillPostmaster)
		c.removed = nil
		c.UseSpec(base)
		c.Apply("")
		c.CheckRecovered()
	})
}

func (c *Cluster) injectDuring(begin func(), delay time.Duration, inject func(primary string)) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	begin()
	time.Sleep(delay)
	inject(primary)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()
}

// detached runs a ramctrl command with --detach.
func (c *Cluster) detached(args ...string) {
	c.T().Helper()
	c.CtlOK(append(args, "--auto-approve", "--detach")...)
}

// awaitWarning waits until a warning that contains text is present in the status, or absent from it.
func (c *Cluster) awaitWarning(text string, present bool) {
	c.T().Helper()
	c.Await(fmt.Sprintf("status warns of %q: %t", text, present), func(s status.Status) error {
		if strings.Contains(strings.Join(s.Warnings, "\n"), text) != present {
			return errors.New("the warnings are: " + strings.Join(s.Warnings, "; "))
		}
		return nil
	})
}

// applyDetached applies a spec without waiting for the run.
func (c *Cluster) applyDetached(s cluster.Spec, flags ...string) {
	c.T().Helper()
	c.UseSpec(s)
	c.detached(append([]string{"apply", c.ApplyFile("")}, flags...)...)
}
