package faults

import (
	"net"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/cluster"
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
