package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

// slowDNS has saved addresses, and responses that replace them after a delay.
type slowDNS struct {
	known     map[string][]netip.Addr
	responses map[string]dnsResponse
}

type dnsResponse struct {
	after time.Duration
	addr  string
}

func (d slowDNS) Known() map[string][]netip.Addr { return d.known }

func (d slowDNS) Refresh(_ context.Context, hosts []string, wait time.Duration) {
	for _, host := range hosts {
		if r, responds := d.responses[host]; responds && r.after <= wait {
			d.known[host] = []netip.Addr{netip.MustParseAddr(r.addr)}
		}
	}
}

func TestTheNodeOfThisHostIsFoundByItsAddress(t *testing.T) {
	own := []net.Addr{
		&net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: net.CIDRMask(8, 32)},
		&net.IPNet{IP: net.IPv4(10, 0, 0, 12), Mask: net.CIDRMask(24, 32)},
	}
	for _, test := range []struct {
		hosts []string // of nodes a, b and so on
		want  string   // the node, or a part of the error
	}{
		{[]string{"10.0.0.11", "10.0.0.12", "10.0.0.13"}, "b"},
		{[]string{"127.0.0.5"}, "a"},
		{[]string{"10.0.0.11", "two-addresses"}, "b"},
		{[]string{"moved-away", "moved-here"}, "b"},
		{[]string{"10.0.0.11", "very-slow"}, "b"},
		{[]string{"10.0.0.11", "10.0.0.13"}, "none of the nodes a, b has a host that is an address of this machine"},
		{[]string{"127.0.0.5", "10.0.0.11", "127.0.0.6"}, "the hosts of nodes a, c are all addresses of this machine"},
	} {
		c := spec.NewCluster("demo")
		for i, host := range test.hosts {
			n := spec.NewNode(string(rune('a'+i)), i+1)
			n.Host = host
			c.Nodes = append(c.Nodes, n)
		}
		here, other := netip.MustParseAddr("10.0.0.12"), netip.MustParseAddr("10.0.0.99")
		n, err := localNode(t.Context(), c, slowDNS{
			known: map[string][]netip.Addr{
				"two-addresses": {other, here}, "moved-away": {here}, "moved-here": {other}, "very-slow": {other},
			},
			responses: map[string]dnsResponse{
				"moved-away": {200 * time.Millisecond, "10.0.0.99"},
				"moved-here": {200 * time.Millisecond, "10.0.0.12"},
				"very-slow":  {5 * time.Second, "10.0.0.12"},
			},
		}, own)
		if got := n.Name; err == nil && got != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%v: %s, %v; want %s", test.hosts, got, err, test.want)
		}
	}
}

func TestFlagsWithoutASpecDescribeASingleNodeCluster(t *testing.T) {
	for _, test := range []struct {
		flags Options
		want  string // the cluster, the node with its API, or a part of the error
	}{
		{Options{Address: "10.0.0.11"}, "ram node1 10.0.0.11:8080"},
		{Options{Address: "10.0.0.11", NodeID: 1, Port: 8008, ClusterName: "demo"}, "demo node1 10.0.0.11:8008"},
		{Options{}, "no spec given: use --spec"},
		{Options{NodeID: 1}, "no spec given: use --spec"},
		{Options{Address: "10.0.0.11", Watch: true}, "no spec given: use --spec"},
		{Options{Address: "10.0.0.12", NodeID: 2}, "Node 2 needs the spec of its cluster"},
		{Options{Address: "ten zero"}, "could not build a spec from the flags"},
	} {
		s, err := test.flags.Read(t.Context())
		if err != nil {
			if !strings.Contains(err.Error(), test.want) {
				t.Errorf("%+v: %v, want %s", test.flags, err, test.want)
			}
			continue
		}
		if got := fmt.Sprintf("%s %s %s:%d", s.Spec.Name, s.Node.Name, s.Node.Host, s.Node.Ports.API); got != test.want {
			t.Errorf("%+v: %s, want %s", test.flags, got, test.want)
		}
	}
}
