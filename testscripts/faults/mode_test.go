package faults

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsAsync covers a cluster that acknowledges writes before a standby has them.
func TestFaultsAsync(t *testing.T) {
	s := threeNodes
	s.Cluster = "  replication { mode = \"async\" }\n"
	c := formed(t, s, Relaxed)
	c.Part("postmaster killed: restarted in place, and nothing is lost", func(t *testing.T) {
		primary := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		term := c.status().Term
		c.KillPostmaster(primary)
		c.Until("a new postmaster runs", func() bool { return c.Postmaster(primary) != 0 })
		c.AwaitAcknowledged(watch.Writer, 20)
		watch.Check()
		if s := c.status(); s.Primary != primary || s.Term != term {
			t.Errorf("node %s is the primary of term %d, want %s of term %d", s.Primary, s.Term, primary, term)
		}
	})
	c.Part("host cut off: a standby is promoted only after the lease has expired", func(t *testing.T) {
		old := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		cut := time.Now()
		c.Net.Cut(old)
		c.AwaitChosenPrimary(old)
		// The lease may have begun up to half of failover.detect before the cut.
		if waited := time.Since(cut); waited < c.timing.Lease-c.timing.Detect/2 {
			t.Errorf("another node was the primary %s after %s was cut off; the lease is %s", waited, old, c.timing.Lease)
		}
		c.AwaitAcknowledged(watch.Writer, 20)
		c.Repair()
		watch.CheckOnePrimary()
	})
	c.Part("switchover: nothing is lost", func(*testing.T) {
		old := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		c.detached("switchover")
		c.AwaitNewPrimary(old)
		c.AwaitAcknowledged(watch.Writer, 20)
		c.Repair()
		watch.Check()
	})
	c.Part("the primary is lost during a change to quorum mode", func(*testing.T) {
		old := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		c.applyDetached(threeNodes)
		c.KillHost(old)
		time.Sleep(c.timing.Detect + 2*time.Second) // the duration of the fault
		// Once the spec with quorum mode is accepted, ram must not promote a node that may lack an acknowledged write,
		// even if commits do not wait for a standby yet.
		c.Repair()
		c.AwaitAcknowledged(watch.Writer, 20)
		watch.Check()
	})
}

// TestFaultsWitnesses covers a cluster in which some hosts hold no data.
func TestFaultsWitnesses(t *testing.T) {
	testenv.Nightly(t)
	s := cluster.Spec{Nodes: []string{"a", "b", "c", "w", "x"}, Witnesses: []string{"w", "x"}}
	c := formed(t, s, Relaxed)
	c.Part("witness lost, then the primary", func(*testing.T) {
		old := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		c.KillHost("w")
		c.Await("the witness is unreachable", func(s status.Status) error {
			if !slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool {
				return n.Name == "w" && n.State == status.NodeUnreachable
			}) {
				return errors.New("the witness is not reported as unreachable")
			}
			return nil
		})
		c.AwaitAcknowledged(watch.Writer, 20)
		c.KillHost(old)
		c.AwaitNewPrimary(old)
		c.AwaitAcknowledged(watch.Writer, 20)
		c.Repair()
		watch.Check()
	})
	c.Part("degrade: both standbys lost, writes continue without the guarantee until they return", func(*testing.T) {
		s.Cluster = "  replication { on_standby_loss = \"degrade\" }\n"
		c.UseSpec(s)
		c.Apply("")
		primary := c.awaitStablePrimary()
		watch := c.Watch(Pace{})
		c.AwaitAcknowledged(watch.Writer, 20)
		before := c.LastEvent()
		standbys := c.Others(primary, "w", "x")
		for _, name := range standbys {
			c.KillHost(name)
		}
		c.awaitWarning("SYNCHRONOUS REPLICATION IS OFF", true)
		c.AwaitAcknowledged(watch.Writer, 20)
		c.Until("a warning event is recorded", func() bool {
			return slices.ContainsFunc(c.Since(before), func(e state.Event) bool {
				return e.Severity == state.Warning && strings.Contains(e.Message, "SYNCHRONOUS REPLICATION IS OFF")
			})
		})
		c.Repair()
		c.awaitWarning("SYNCHRONOUS REPLICATION IS OFF", false)
		watch.Check()
	})
}

func (c *Cluster) status() status.Status {
	c.T().Helper()
	return c.Await("a node returns a status", func(status.Status) error { return nil })
}
