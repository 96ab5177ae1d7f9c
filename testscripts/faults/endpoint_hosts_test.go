package faults

import (
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// occupyPort listens on a port of a node's host, at an address that is not the node's.
func (c *Cluster) occupyPort(node, port string) (other net.Listener) {
	c.T().Helper()
	c.must(c.HostOf(node).space.do(func() (err error) {
		other, err = net.Listen("tcp", "127.0.0.9:"+port)
		return err
	}))
	return other
}

func TestFaultsEndpointPortIsTaken(t *testing.T) {
	c := formedWithEndpoint(t, threeNodes)
	primary, direct := c.Primary(), withEndpoint(VirtualAddress, "")
	c.Part("the plan is rejected", func(t *testing.T) {
		defer c.occupyPort(primary, "5432").Close()
		defer c.occupyPort(primary, "6432").Close()
		wildcard := threeNodes
		wildcard.Node = map[string]string{primary: "    parameters = { listen_addresses = \"*\" }\n"}
		for _, s := range []cluster.Spec{direct, withPoolers(direct), wildcard} {
			c.UseSpec(s)
			if r := c.Ctl("plan", c.ApplyFile("")); r.Code != 1 || !strings.Contains(r.String(), "needed on all addresses") {
				t.Error(r)
			}
		}
	})
	c.Part("if the other server starts first, the spec can be reverted", func(*testing.T) {
		c.UseSpec(direct)
		c.Apply("")
		c.AwaitConverged()
		c.KillTree(c.Nodes()...)
		for _, node := range c.Nodes() {
			defer c.occupyPort(node, "5432").Close()
		}
		c.Start(c.Nodes()...)
		for _, node := range c.Nodes() {
			c.Await("the cause is reported", cluster.NodeHasReason(node, "does not listen on "+c.Host(node)))
		}
		c.UseSpec(threeNodes)
		c.Apply("")
		c.AwaitConverged()
	})
}

// standbyHolder makes a standby the holder of a pooled endpoint, and returns it.
func (c *Cluster) standbyHolder() string {
	c.T().Helper()
	c.Repair()
	if c.awaitStablePrimary() == c.awaitHolder() {
		c.CtlOK("switchover", "--auto-approve")
		c.awaitStablePrimary()
	}
	return c.awaitHolder()
}

func TestFaultsEndpointOnAStandby(t *testing.T) {
	c := formedWithEndpoint(t, withPoolers(withEndpoint(VirtualAddress, "")))
	checkMoved := func(from string) {
		holder := c.awaitHolder(from)
		c.Until("only the new holder has the address", func() bool {
			return slices.Equal(c.HostsWith(VirtualAddress), []string{holder})
		})
		closeNow(c.connectToEndpoint(VirtualAddress, "--pooled").PgConn())
	}
	c.Part("it is stopped during a pause", func(t *testing.T) {
		holder := c.standbyHolder()
		c.CtlOK("pause", "--reason", "maintenance")
		c.stopRamd(holder, "--postgres")
		if len(c.HostsWith(VirtualAddress)) == 0 {
			t.Fatal("no host has the address")
		}
		checkMoved(holder)
		c.Repair()
		c.awaitReports()
		c.CtlOK("resume")
	})
	c.Part("its ramd is stopped during a switchover", func(*testing.T) {
		holder := c.standbyHolder()
		next := c.Others(holder, c.Primary())[0]
		c.stopRamd(holder)
		// An attempt fails while the holder no longer reports, but is still in the sync set. Even an accepted one can.
		c.Until("the switchover has begun", func() bool {
			c.Ctl("switchover", "--auto-approve", "--detach", "--to", next)
			return c.Primary() == next
		})
		c.AwaitPrimary(next)
		checkMoved(holder)
	})
	c.Part("it cannot connect to the primary", func(*testing.T) {
		holder := c.standbyHolder()
		rule := strings.Fields("to " + c.Host(c.Primary()) + " ipproto tcp dport 5432 prohibit")
		c.runOn(holder, append([]string{"ip", "rule", "add"}, rule...)...)
		c.Barrier()
		checkMoved(holder)
		c.runOn(holder, append([]string{"ip", "rule", "del"}, rule...)...)
	})
	c.Repair()
	c.AwaitConverged()
}

// The applications have a network of their own, so the cluster keeps working without it.
func TestFaultsEndpointInterfaceIsDown(t *testing.T) {
	const address = "10.78.0.200"
	c := parallel(t, withEndpoint(address, ""), Relaxed)
	ip := func(node, args string) { c.runOn(node, strings.Fields("ip "+args)...) }
	for _, node := range c.Nodes() {
		ip(node, "link add apps up type veth peer name switch")
		ip(node, "link set switch up")
		ip(node, "address add 10.78.0.1/24 dev apps")
	}
	c.Form()
	primary := c.awaitStablePrimary()
	preferred, other := c.Others(primary)[0], c.Others(primary)[1]
	c.Part("a standby without a carrier is not ready", func(t *testing.T) {
		ip(preferred, "link set switch down")
		c.AwaitHealthFailure("the interface apps is down")
		if r := c.Ctl("switchover", "--auto-approve", "--to", preferred); !strings.Contains(r.String(), "is not ready") {
			t.Fatal(r)
		}
	})
	c.Part("the primary moves to a node that can hold the address", func(*testing.T) {
		ip(primary, "link set apps down")
		c.AwaitPrimary(other)
		c.Until("only it has the address", func() bool { return slices.Equal(c.HostsWith(address), []string{other}) })
	})
}

func TestFaultsEndpointResetsClientsBehindNAT(t *testing.T) {
	c := formedWithEndpoint(t, withEndpoint(VirtualAddress, ""))
	// With other ports, a packet reaches its socket only if connection tracking translates it.
	nat := exec.Command("nft", "add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; }; "+
		"add rule ip nat out ip daddr "+VirtualAddress+" tcp dport 5432 masquerade to :20000-29999")
	c.must(c.Client.Start(nat))
	c.must(nat.Wait())
	primary := c.awaitStablePrimary()
	var clients []<-chan struct{}
	for range 10 { // whether a wrong sequence number passes depends on the random right one
		clients = append(clients, c.startSleep(primary, c.connectToEndpoint(VirtualAddress)))
	}
	loseHolder(c, VirtualAddress, func(old string) {
		c.Net.Cut(old)
		timeout := time.After(cluster.Timeout)
		for i, ended := range clients {
			select {
			case <-ended:
			case <-timeout:
				t.Fatalf("client %d still waits for node %s", i, old)
			}
		}
	})
}
