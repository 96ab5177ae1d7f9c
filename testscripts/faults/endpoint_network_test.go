package faults

import (
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
)

// smallPackets is a length that heartbeats and TCP handshakes do not exceed, but reports and TLS handshakes do.
const smallPackets = 1200

// The endpoint has no connections when a fault begins. A list of them would make the holder's heartbeats too long to
// arrive, and the leader would notice that without any check.
func TestFaultsEndpointLeavesAHostThatClientsCannotUse(t *testing.T) {
	c := formedWithEndpoint(t, withPoolers(withEndpoint(VirtualAddress, "")))
	c.Part("the primary holds it, and drops large packets", func(*testing.T) {
		if holder := c.awaitHolder(); holder != c.awaitStablePrimary() {
			c.CtlOK("switchover", "--auto-approve", "--to", holder)
		}
		holder := c.awaitStablePrimary()
		c.leavesWhileFaultLasts(holder, 1, Drop{Host: holder, LongerThan: smallPackets})
	})
	c.Part("a standby holds it, and drops large packets", func(t *testing.T) {
		testenv.Nightly(t)
		holder := c.standbyHolder()
		c.leavesWhileFaultLasts(holder, 0, Drop{Host: holder, LongerThan: smallPackets})
	})
	c.Part("a standby without ramd holds it, and cannot reach the primary", func(t *testing.T) {
		testenv.Nightly(t)
		holder := c.standbyHolder()
		c.stopRamd(holder)
		c.leavesWhileFaultLasts(holder, 0, Drop{Host: holder, PeerPorts: []uint16{PostgresPort}})
	})
}

// leavesWhileFaultLasts checks that a fault moves the endpoint exactly once, and that clients can use it before the
// repair. newPrimaries is how often the fault must change the primary.
func (c *Cluster) leavesWhileFaultLasts(holder string, newPrimaries int, fault Drop) {
	c.T().Helper()
	before, injected := c.LastEvent(), time.Now()
	c.Net.Drop(fault)
	successor := c.awaitHolder(holder)
	c.T().Logf("node %s served the endpoint after %s: %q", successor, time.Since(injected).Round(time.Second/10),
		c.endpointMoves(before))
	c.Until("only the new holder has the address", func() bool {
		return slices.Equal(c.HostsWith(VirtualAddress), []string{successor})
	})
	closeNow(c.connectToEndpoint(VirtualAddress, "--pooled").PgConn())
	c.Repair()
	c.AwaitConverged()
	c.checkNewPrimaries(before, newPrimaries)
	if moves := c.endpointMoves(before); len(moves) != 1 {
		c.T().Errorf("with %s, the endpoint has moved for the reasons %q, want one move", fault, moves)
	}
}

// endpointMoves returns the reason of each move of the endpoint after the event seq.
func (c *Cluster) endpointMoves(seq uint64) (reasons []string) {
	c.T().Helper()
	for _, e := range c.Since(seq) {
		if e.Kind == state.EventEndpoint {
			reasons = append(reasons, e.Reason)
		}
	}
	return reasons
}

func TestFaultsEndpointStaysUnlessAnotherHostIsBetter(t *testing.T) {
	testenv.Nightly(t)
	c := formedWithEndpoint(t, withPoolers(withEndpoint(VirtualAddress, "")))
	slowDown := func(roundTrip time.Duration) {
		for _, node := range c.Nodes() {
			c.Net.Latency(node, roundTrip/2)
		}
	}
	for _, p := range []struct {
		rule   string
		inject func(holder string)
	}{
		{"the network is evenly slow", func(string) { slowDown(600 * time.Millisecond) }},
		// Without its ramd, the holder is under suspicion, and the other nodes check its pooler.
		{"its ramd is stopped, and the network is evenly slow", func(holder string) {
			c.stopRamd(holder)
			slowDown(500 * time.Millisecond)
		}},
		{"its ramd is stopped, and the port of every pooler drops large packets", func(holder string) {
			c.stopRamd(holder)
			for _, node := range c.Nodes() {
				c.Net.Drop(Drop{Host: node, Ports: []uint16{PoolerPort}, LongerThan: smallPackets})
			}
		}},
	} {
		c.Part(p.rule, func(t *testing.T) {
			holder := c.standbyHolder()
			before := c.LastEvent()
			p.inject(holder)
			time.Sleep(4 * c.timing.Lease) // the duration of the fault, which covers two comparisons of the poolers
			hosts := c.HostsWith(VirtualAddress)
			c.Repair()
			c.AwaitConverged()
			if moves := c.endpointMoves(before); len(moves) > 0 || !slices.Equal(hosts, []string{holder}) {
				t.Errorf("the hosts %q had the address after the moves %q, want node %s and no move", hosts, moves, holder)
			}
		})
	}
}
