package faults

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// The successor would be as slow as the primary, so a change of primary would only interrupt the clients.
func TestFaultsEvenlySlowNetwork(t *testing.T) {
	testenv.Nightly(t)
	for _, p := range []struct {
		name      string
		timing    Timing
		roundTrip time.Duration
	}{
		{"160 ms with the default timing", Defaults, 160 * time.Millisecond},
		{"600 ms with the default timing", Defaults, 600 * time.Millisecond},
		{"600 ms with a relaxed timing", Relaxed, 600 * time.Millisecond},
	} {
		t.Run(p.name, func(t *testing.T) {
			c := formed(t, threeNodes, p.timing)
			primaryStays(c, func(string) {
				for _, node := range c.Nodes() {
					c.Net.Latency(node, p.roundTrip/2)
				}
				time.Sleep(40 * time.Second) // the duration of the fault
			})
		})
	}
}

func TestFaultsSuspendedBackendsOfRamd(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Defaults)
	balancer := c.newClient("balancer", 201)
	defer balancer.Close()
	// during repeats an action for the duration of the fault. A load balancer must keep finding the primary meanwhile.
	during := func(primary string, repeat func()) {
		for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
			repeat()
			balancer.want(c, primary, "8080/primary", http.StatusOK)
		}
	}
	c.Part("they are suspended once", func(*testing.T) {
		primaryStays(c, func(primary string) {
			if c.suspendBackendsOfRamd(primary) == 0 {
				c.T().Fatalf("ramd has no backend on node %s\n%s", primary, c.Dump())
			}
			during(primary, func() {})
		})
	})
	c.Part("their replacements are suspended too", func(*testing.T) {
		primaryStays(c, func(primary string) {
			during(primary, func() { c.suspendBackendsOfRamd(primary) })
		})
	})
}

// No server accepts a new session, but open sessions commit. The standbys' agents still observe their servers.
func TestFaultsAllPostmastersHang(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Timing{Detect: 3 * time.Second, Lease: 12 * time.Second})
	primaryStays(c, func(primary string) {
		for _, node := range c.Nodes() {
			c.signalPostmaster(node, syscall.SIGSTOP)
		}
		// ramd restarts a primary that has hung for twice as long, so the fault must end now.
		c.AwaitLog(primary, "does not respond to a new session")
		time.Sleep(c.timing.Detect) // a failover would begin in this time
	})
}

// primaryStays checks that neither a fault nor its end changes the primary. The fault lasts until inject returns.
func primaryStays(c *Cluster, inject func(primary string)) {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	session := c.Connect(primary)
	w := c.StartWriter(longTimeout)
	c.AwaitAcknowledged(w, 20)
	before := c.LastEvent()
	inject(primary)
	c.Repair()
	time.Sleep(max(2*c.timing.Lease, 10*time.Second)) // a verdict that outlasts the fault would take effect in this time
	c.AwaitAcknowledged(w, 20)
	c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
	c.checkNewPrimaries(before, 0)
	if err := session.Ping(c.T().Context()); err != nil {
		c.T().Errorf("a session with node %s has ended: %v", primary, err)
	}
}

// suspendBackendsOfRamd stops the idle backends of all ramds on a node until Repair, and returns their number. A backend
// that is stopped during a statement may hold a lock for which clients wait.
func (c *Cluster) suspendBackendsOfRamd(node string) (count int) {
	for _, p := range c.HostOf(node).Processes() {
		isOfRamd := strings.HasPrefix(p.Command, "postgres: ") && strings.Contains(p.Command, " "+pg.OwnSuperuser+" ")
		isIdle := strings.HasSuffix(strings.TrimSpace(p.Command), " idle")
		if isOfRamd && isIdle && syscall.Kill(p.PID, syscall.SIGSTOP) == nil {
			count++
		}
	}
	return count
}
