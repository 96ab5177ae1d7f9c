package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// addressInterval is how often ramd checks that this machine still has the address on which it listens.
const addressInterval = 2 * time.Second

// addressChecks is the number of consecutive checks that must find a new address. An interface can lose an address
// briefly when it is reconfigured or its cable is unplugged.
const addressChecks = 4

// awaitNewAddress returns an error when this machine has lost the address on which ramd listens, and the node's host
// name resolves to another local address. This happens when a container is reconnected to its network. It also returns an
// error when the name has left a loopback address. Both ramd and PostgreSQL are unreachable until they restart, so
// PostgreSQL is stopped too.
func (d *Daemon) awaitNewAddress(ctx context.Context, listening net.Addr) error {
	host := d.start.Node.Host
	at, ok := listening.(*net.TCPAddr)
	if _, err := netip.ParseAddr(host); err == nil || !ok || at.IP.IsUnspecified() {
		// Only a host name can get a new address, and a listener on all addresses is not affected by that.
		return nil
	}
	lookup := func() []net.IP {
		ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host)
		return ips
	}
	for checks := 0; local.Tick(ctx, addressInterval); {
		own, err := net.InterfaceAddrs()
		if err != nil {
			continue
		}
		now := newAddress(at.IP, own, lookup)
		if now == nil {
			checks = 0
			continue
		}
		if checks++; checks == addressChecks {
			d.stopPostgres.Store(true)
			return fmt.Errorf("host %s of node %s now has the address %s instead of %s: "+
				"ramd and PostgreSQL must be restarted, which systemd and Docker do automatically", host,
				d.start.Node.Name, now, at.IP)
		}
	}
	return nil
}

// newAddress returns the local address that has replaced listening; own lists this machine's addresses. It returns nil
// if listening is still in own and no loopback address, or if lookup returns no address in own.
func newAddress(listening net.IP, own []net.Addr, lookup func() []net.IP) net.IP {
	if isOneOf(listening, own) && !listening.IsLoopback() {
		return nil
	}
	for _, ip := range lookup() {
		if !ip.IsLoopback() && isOneOf(ip, own) { // other hosts cannot reach a loopback address
			return ip
		}
	}
	return nil
}

// memberDialer connects to other members, even if their address has changed. Updating the addresses in the Raft
// configuration and the cluster state requires a quorum, which may include the voters that moved. So memberDialer also
// tries the addresses in the applied spec and in the startup spec. The startup spec is the newer of the two if nodes
// had to move before the change could be applied. So is gitHead, which returns nil if there is no such spec.
type memberDialer struct {
	start    *spec.Cluster
	record   func() *state.Record
	gitHead  func() *spec.Cluster
	resolver *transport.Resolver
}

func apiPort(p spec.Ports) int  { return p.API }
func raftPort(p spec.Ports) int { return p.Raft }

// to wraps dial so that it tries every candidate address of a member. The port function selects the port to connect to.
func (d memberDialer) to(port func(spec.Ports) int, dial transport.MemberDialer) transport.MemberDialer {
	return func(ctx context.Context, addr, node string) (net.Conn, error) {
		var addrs []string
		for _, addr := range addressesOf(node, addr, port, d.record().Spec, d.start, d.gitHead()) {
			addrs = append(addrs, d.resolver.Expand(ctx, addr)...)
		}
		return transport.DialAny(ctx, addrs, func(ctx context.Context, addr string) (net.Conn, error) {
			return dial(ctx, addr, node)
		})
	}
}

// addressesOf returns the candidate addresses of a node: known, followed by those in specs. Nil specs are skipped.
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
