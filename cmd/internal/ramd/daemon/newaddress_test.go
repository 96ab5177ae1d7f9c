package daemon

import (
	"net"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
)

func TestChangeOfTheHostAddressIsDetected(t *testing.T) {
	loopback := &net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: net.CIDRMask(8, 32)}
	has := func(last byte) []net.Addr {
		return []net.Addr{loopback, &net.IPNet{IP: net.IPv4(172, 18, 0, last), Mask: net.CIDRMask(16, 32)}}
	}
	for _, c := range []struct {
		rule       string
		listening  string
		own        []net.Addr
		resolvesTo string // the address of the node's host name
		want       string
		mayResolve bool
	}{
		{"the address is unchanged", "172.18.0.5", has(5), "172.18.0.7", "<nil>", false},
		{"the name still has a loopback address", "127.0.1.1", has(5), "127.0.1.1", "<nil>", true},
		{"the name has left its loopback address", "127.0.1.1", has(5), "172.18.0.5", "172.18.0.5", true},
		{"the host is disconnected", "172.18.0.5", []net.Addr{loopback}, "172.18.0.5", "<nil>", true},
		{"the name resolves to the new address", "172.18.0.5", has(7), "172.18.0.7", "172.18.0.7", true},
		{"the name resolves to another host", "172.18.0.5", has(7), "172.18.0.6", "<nil>", true},
	} {
		got := newAddress(net.ParseIP(c.listening), c.own, func() []net.IP {
			if !c.mayResolve {
				t.Errorf("%s: the name server was queried", c.rule)
			}
			return []net.IP{net.ParseIP(c.resolvesTo)}
		})
		if got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.rule, got, c.want)
		}
	}
}

func TestAMovingMemberIsDialedAtItsNextAddress(t *testing.T) {
	at := func(host string) *spec.Cluster {
		return &spec.Cluster{Nodes: []spec.Node{spec.NewNode("a", 1), {Name: "b", Host: host, Ports: spec.Ports{API: 8080, Raft: 7400}}}}
	}
	for _, c := range []struct {
		rule           string
		applied, start *spec.Cluster
		want           []string
	}{
		{"it has not moved", at("10.0.0.2"), at("10.0.0.2"), []string{"10.0.0.2:7400"}},
		{"the current spec moves it", at("10.0.0.7"), at("10.0.0.2"), []string{"10.0.0.2:7400", "10.0.0.7:7400"}},
		{"it moved before its spec could be applied", at("10.0.0.2"), at("10.0.0.7"), []string{"10.0.0.2:7400", "10.0.0.7:7400"}},
		{"both specs move it", at("10.0.0.7"), at("10.0.0.7"), []string{"10.0.0.2:7400", "10.0.0.7:7400"}},
		{"there is no current spec", nil, at("10.0.0.2"), []string{"10.0.0.2:7400"}},
		{"it is being removed", &spec.Cluster{}, &spec.Cluster{}, []string{"10.0.0.2:7400"}},
	} {
		if diff := cmp.Diff(c.want, addressesOf("b", "10.0.0.2:7400", raftPort, c.applied, c.start)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.rule, diff)
		}
	}
}
