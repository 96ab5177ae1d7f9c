package daemon

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/detector"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
)

// openResolver returns a resolver with the addresses that were saved in ramd's directory.
func openResolver(log zerolog.Logger, dataDir string) *transport.Resolver {
	return transport.OpenResolver(log, filepath.Join(dataDir, "addresses.json"))
}

// localAddress returns the address in own that a host name has or last had, or "" if none is known. It returns a
// loopback address only if there is no other. It waits for a slow lookup, unless the name has a saved address.
func localAddress(ctx context.Context, resolver nameResolver, host string, own []net.Addr) string {
	wait := transport.LookupTimeout
	if len(resolver.Known()[host]) > 0 {
		wait = transport.LookupWait // the lease of a running primary is not renewed meanwhile
	}
	resolver.Refresh(ctx, []string{host}, wait)
	addrs := slices.Clone(resolver.Known()[host])
	addrs = slices.DeleteFunc(addrs, func(addr netip.Addr) bool { return !isOneOf(addr.AsSlice(), own) })
	if len(addrs) == 0 {
		return ""
	}
	// IndexFunc returns -1 if all addresses are loopback ones, and the first is then used.
	return addrs[max(0, slices.IndexFunc(addrs, isExternal))].String()
}

func isExternal(addr netip.Addr) bool { return !addr.IsLoopback() }

// hostNames resolves the host names of the nodes.
type hostNames struct {
	start    Start
	record   func() *state.Record
	resolver *transport.Resolver
}

// listenProblem returns state.Report.ListenProblem.
func (h hostNames) listenProblem() string {
	if !transport.IsLoopback(h.start.address) {
		return ""
	}
	return loopbackProblem(h.start, hostsOf(h.start, h.record()), h.resolver.Known())
}

// loopbackProblem describes a node whose host name has led ramd to a loopback address, if another host of the cluster is
// on the network. Debian's installer maps a machine's name to 127.0.1.1. known has the addresses of names.
func loopbackProblem(s Start, hosts []string, known map[string][]netip.Addr) string {
	isElsewhere := func(host string) bool {
		if addr, err := netip.ParseAddr(host); err == nil && isExternal(addr) {
			return true
		}
		return slices.ContainsFunc(known[host], isExternal)
	}
	if !slices.ContainsFunc(hosts, isElsewhere) {
		return ""
	}
	return fmt.Sprintf("the name %[1]s resolves to %[2]s on its own host, so no other host can connect to node %[3]s: "+
		"give %[1]s its network address in /etc/hosts there, and the node restarts by itself", s.Node.Host, s.address, s.Node.Name)
}

// listenAddress returns the host:port on which this node listens for a port.
func (s Start) listenAddress(port int) string {
	if s.address != "" {
		return transport.Address(s.address, port)
	}
	return transport.Address(s.Node.Host, port)
}

// hostsOf returns the hosts of the nodes in the applied spec, or in the startup spec until there is one, and those at
// which nodes that are moving or leaving still run.
func hostsOf(start Start, rec *state.Record) []string {
	nodes := start.Spec.Nodes
	if rec.Spec != nil {
		nodes = rec.Spec.Nodes
	}
	var hosts []string
	for _, n := range nodes {
		hosts = append(hosts, n.Host)
	}
	for name, member := range rec.Members {
		hosts = append(hosts, member.Host, rec.Assignments[name].Server.Host)
	}
	slices.Sort(hosts)
	return slices.DeleteFunc(slices.Compact(hosts), func(host string) bool { return host == "" })
}

// hostNamesInterval is how often the names are resolved again.
const hostNamesInterval = 5 * time.Second

// savedAddresses are the addresses of host names that are saved in ramd's directory.
type savedAddresses = map[string][]netip.Addr

// newCheck returns the check that keeps the addresses of all nodes up to date.
func (h hostNames) newCheck(log zerolog.Logger) local.Worker {
	return local.NewCheck(local.CheckConfig[struct{}, savedAddresses]{
		Name: "the addresses of the nodes", Log: log, Interval: hostNamesInterval,
		// This check writes a file, so that a ramd that starts during an outage of DNS still finds the other nodes.
		Measure: func(ctx context.Context, _ struct{}, saved savedAddresses) (savedAddresses, error) {
			return h.resolver.Update(ctx, hostsOf(h.start, h.record()), saved)
		},
		// The resolver has newer results than the check, because each connection repeats a lookup.
		Report: func(r *state.Report, _ local.Result[struct{}, savedAddresses]) {
			r.UnresolvedHosts = h.unresolvedHosts()
			r.ListenProblem = h.listenProblem()
		},
	})
}

// unresolvedHosts returns the value of state.Report.UnresolvedHosts.
func (h hostNames) unresolvedHosts() (hosts []state.UnresolvedHost) {
	for _, host := range hostsOf(h.start, h.record()) {
		if h.resolver.Failing(host) {
			hosts = append(hosts, state.UnresolvedHost{Name: host, HasAddress: len(h.resolver.Known()[host]) > 0})
		}
	}
	return hosts
}

// awaitPostgres is detector.AwaitPostgres for any address of the server's host.
func (h hostNames) awaitPostgres(ctx context.Context, addr string, connected func()) bool {
	return detector.AwaitPostgres(ctx, h.resolver.Expand(ctx, addr), connected)
}

// knownAddresses implements links.PathConfig.Addresses without a lookup, whose delay would count against the path.
func (h hostNames) knownAddresses(host string, port int) (addrs []string) {
	for _, ip := range h.resolver.Known()[host] {
		addrs = append(addrs, transport.Address(ip.String(), port))
	}
	if len(addrs) == 0 {
		addrs = []string{transport.Address(host, port)}
	}
	return addrs
}

// postgresResponds is detector.PostgresResponds for any address of the server's host.
func (h hostNames) postgresResponds(ctx context.Context, addr string) bool {
	return detector.PostgresResponds(ctx, h.resolver.Expand(ctx, addr)...)
}
