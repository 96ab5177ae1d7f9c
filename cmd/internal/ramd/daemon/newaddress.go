package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// addressInterval is how often ramd looks whether this machine still has the address on which ramd listens.
const addressInterval = 2 * time.Second

// addressLooks is how many looks in a row have to find another address. An interface that is set up again, or whose cable was
// pulled for a moment, may lose one of its addresses and get it back.
const addressLooks = 4

// awaitNewAddress returns an error when the node's host, a name, leads to another address of this machine than the one
// on which ramd listens, and the machine has lost that one. That happens to a container that is connected to its network
// again. Nobody reaches ramd or PostgreSQL any more, and both find the new address when they are started again. So
// PostgreSQL is stopped too.
func (d *Daemon) awaitNewAddress(ctx context.Context, listening net.Addr) error {
	host := d.start.Node.Host
	at, ok := listening.(*net.TCPAddr)
	if _, err := netip.ParseAddr(host); err == nil || !ok || at.IP.IsUnspecified() {
		return nil
	}
	lookup := func() []net.IP {
		ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host)
		return ips
	}
	for looks := 0; clock.Sleep(ctx, addressInterval); {
		own, err := net.InterfaceAddrs()
		if err != nil {
			continue
		}
		now := newAddress(at.IP, own, lookup)
		if now == nil {
			looks = 0
			continue
		}
		if looks++; looks == addressLooks {
			d.stopPostgres.Store(true)
			return fmt.Errorf("host %s of node %s now has the address %s instead of %s: ramd and PostgreSQL must be restarted, which systemd and Docker do automatically", host, d.start.Node.Name, now, at.IP)
		}
	}
	return nil
}

// newAddress returns the address that a host has instead of the one on which ramd listens. It is nil while this machine
// still has that one, or has no other to which the host's name leads. own are the addresses of this machine.
func newAddress(listening net.IP, own []net.Addr, lookup func() []net.IP) net.IP {
	if isOneOf(listening, own) {
		return nil
	}
	for _, ip := range lookup() {
		if !ip.IsLoopback() && isOneOf(ip, own) { // on a loopback address no other host would reach ramd
			return ip
		}
	}
	return nil
}

// memberDialer connects to the other members, also to one that has another address now. The addresses in Raft's
// configuration and in the record change only when a majority of the voters is there. If the voters that have moved are
// needed for that, they have to be found first: at the address in the spec in force, or in the one that this ramd was
// started with. The latter is newer when nodes had to move before it could be applied.
type memberDialer struct {
	start  *spec.Cluster
	record func() *state.Record
}

func apiPort(p spec.Ports) int  { return p.API }
func raftPort(p spec.Ports) int { return p.Raft }

// to returns a function that connects to one of the ports of members with dial.
func (d memberDialer) to(port func(spec.Ports) int, dial transport.MemberDialer) transport.MemberDialer {
	return func(ctx context.Context, addr, node string) (net.Conn, error) {
		return transport.DialAny(ctx, addressesOf(node, addr, port, d.record().Spec, d.start), func(ctx context.Context, addr string) (net.Conn, error) {
			return dial(ctx, addr, node)
		})
	}
}

// addressesOf returns where a node may listen: the known address, and then those in specs, which can be nil.
func addressesOf(node, known string, port func(spec.Ports) int, specs ...*spec.Cluster) []string {
	addrs := []string{known}
	for _, s := range specs {
		if s == nil {
			continue
		}
		if n, ok := s.Node(node); ok {
			if addr := transport.Address(n.Host, port(n.Ports)); !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}
