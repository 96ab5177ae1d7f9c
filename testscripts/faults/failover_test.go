package faults

import (
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// TestFaultsFailover injects a series of faults on the primary. After each, a new primary accepts writes, no
// acknowledged write is lost, primaries never overlapped, and the old primary eventually follows the new one.
func TestFaultsFailover(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	for _, f := range []struct {
		rule   string
		short  bool // it runs for each commit
		inject func(primary string)
	}{
		{"postmaster killed", true, c.KillPostmaster},
		{"everything on the host killed", false, c.KillHost},
		{"host cut off", true, func(p string) { c.Net.Cut(p) }},
		{"host without power", false, func(p string) { c.Net.Cut(p); c.KillHost(p) }},
		{"everything on the host frozen, then resumed", true, func(p string) { c.HostOf(p).StopAll() }},
		{"host cut off from the others, not from clients", true, func(p string) { c.Net.Split([]string{p}, c.Others(p)) }},
		{"packets from the host to the others dropped", false, func(p string) {
			for _, other := range c.Others(p) {
				c.Net.CutOneWay(p, other)
			}
		}},
		{"packets from the others to the host dropped", false, func(p string) {
			for _, other := range c.Others(p) {
				c.Net.CutOneWay(other, p)
			}
		}},
		{"postmaster frozen", false, func(p string) { c.must(syscall.Kill(c.Postmaster(p), syscall.SIGSTOP)) }},
	} {
		c.Part(f.rule, func(t *testing.T) {
			if !f.short {
				testenv.Nightly(t)
			}
			old := c.awaitStablePrimary()
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			f.inject(old)
			c.AwaitNewPrimary(old)
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Repair()
			watch.Check()
		})
	}
	c.Part("PostgreSQL hangs, and its ramd and guard do not", func(t *testing.T) { testenv.Nightly(t); postgresHangs(c) })
	c.Part("two failovers in a row", func(*testing.T) { twoFailovers(c) })
	c.Part("Raft leader and primary cut off together", func(*testing.T) { leaderAndPrimaryCutOff(c) })
}

// TestFaultsClients changes the primary while clients use the poolers and the API.
func TestFaultsClients(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	c.Part("primary lost under clients of poolers", func(*testing.T) { primaryLostUnderPoolers(c) })
	c.Part("the api block does not list the nodes' addresses", func(*testing.T) { clientsAreRestricted(c) })
	c.Part("the cluster key is replaced", func(*testing.T) { replaceClusterKey(c) })
	c.Part("switchover to each standby", func(*testing.T) { switchovers(c) })
	c.Part("commands while the Raft leader leaves the primary's host", func(*testing.T) {
		for range repetitions() {
			commandsDuringTransfer(c)
		}
	})
}

// postgresHangs suspends every process of the primary's server and never resumes them. The guard must end them once
// the primary has been replaced.
func postgresHangs(c *Cluster) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	if c.HostOf(old).Signal(syscall.SIGSTOP, "postgres") < 5 {
		c.T().Fatalf("PostgreSQL is not running\n%s", c.Dump())
	}
	c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(watch.Writer, 20)
	watch.Check()
}

func twoFailovers(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	first := c.awaitStablePrimary()
	c.KillPostmaster(first)
	second := c.AwaitNewPrimary(first)
	c.AwaitAcknowledged(watch.Writer, 20)
	// Between its rewind and its consistency, the first primary cannot take part in a failover, which then waits. See
	// "Delays" in examples/guides/reference/failures.md.
	c.AwaitUpstream(second, first)
	c.Barrier()
	c.KillHost(second)
	c.AwaitNewPrimary(second)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()
}

// awaitStablePrimary waits until the Raft leader has left the primary's host, and returns the primary. A primary that
// fails during a leadership transfer might be restarted in place.
func (c *Cluster) awaitStablePrimary() string {
	c.T().Helper()
	c.AwaitConverged()
	return c.Await("the Raft leader is not on the primary's host", func(s status.Status) error {
		if s.Primary == "" || s.Raft.Leader == "" || s.Raft.Leader == s.Primary {
			return fmt.Errorf("primary %q, leader %q", s.Primary, s.Raft.Leader)
		}
		return nil
	}).Primary
}

func leaderAndPrimaryCutOff(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	old := c.MoveLeaderToPrimary()
	c.Net.Cut(old)
	c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()
}

func switchovers(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	for _, to := range c.Others(c.Primary()) {
		c.CtlOK("switchover", "--to", to, "--auto-approve")
		if got := c.Primary(); got != to {
			c.T().Fatalf("the primary is %s after a switchover to %s", got, to)
		}
		c.AwaitAcknowledged(watch.Writer, 20)
		c.AwaitConverged()
	}
	watch.Check()
}

// commandsDuringTransfer makes the Raft leader's node the primary, so that Raft leadership moves to another node at an
// unpredictable moment. Meanwhile clients create and revoke tokens. Every command must succeed, and take effect only
// once: a second token with the same name would be rejected.
func commandsDuringTransfer(c *Cluster) {
	c.T().Helper()
	c.awaitStablePrimary()
	leader := c.awaitReports()
	c.CtlOK("switchover", "--to", leader, "--auto-approve")
	var moved atomic.Bool
	var operators sync.WaitGroup
	defer operators.Wait()
	defer moved.Store(true)
	for i := range 3 {
		operators.Go(func() {
			name := fmt.Sprint("operator", i)
			for !moved.Load() {
				for _, args := range [][]string{{"token", "create", name, "--role", "viewer"}, {"token", "revoke", name}} {
					if r := c.Ctl(args...); r.Code != 0 {
						c.T().Errorf("%v: %s", args, r)
						return
					}
				}
			}
		})
	}
	c.awaitStablePrimary()
}
