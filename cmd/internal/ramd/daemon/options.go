package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/ramd/systemd"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/ramdconf"
	"github.com/ramhq/ram/spec/specfile"
)

// Options are the flags of ramd start.
type Options struct {
	SpecPath string
	// Git is the source of the spec instead of SpecPath, if its URL is set. VarFiles are then paths in the repository.
	Git spec.Source
	// SpecRoot is the directory inside which the spec may read modules and files; empty means the directory of the
	// spec. Unlike ramctrl, ramd does not default to the enclosing Git work tree, which can be all of /etc.
	SpecRoot string
	Node     string
	// NodeID, Address and Port select the node by its number, host and API port. A zero value matches any node.
	NodeID  int
	Address string
	Port    int
	// ClusterName is the name that the cluster of the spec must have; empty for any.
	ClusterName string
	// DataDir is ramd's own directory; empty means one below statedir.Default.
	DataDir string
	// HostFile is the file that defines what a spec may do on this host; empty means hostfile.DefaultPath.
	HostFile string
	// KeyFile is the cluster key file; empty means clusterkey.DefaultPath, if that exists.
	KeyFile string
	Watch   bool
	// Watchdog is the kernel's watchdog device; empty for none. It resets the host if the guard of
	// a primary stops responding.
	Watchdog string
	Vars     []string
	VarFiles []string
	// StopAll receives the signal that stops PostgreSQL together with ramd.
	StopAll <-chan os.Signal
	// Leave receives the signal that has the same effect as a shutdown of the host.
	Leave <-chan os.Signal
	// GuardCommand is the command line that runs this binary as a guard.
	GuardCommand []string
	// PoolerCommand is the command line that runs this binary as the parent of PgBouncer.
	PoolerCommand []string
	// KeeperCommand is the command line that runs this binary as the keeper of the endpoint's address.
	KeeperCommand []string
	// Service is the connection to systemd; nil if systemd did not start this process.
	Service *systemd.Service
	// Evaluator evaluates the spec in a subprocess. It may be nil in a short-lived process.
	Evaluator *specfile.Evaluator
	// Env are additional environment variables (name=value) for PostgreSQL and its programs.
	Env []string
}

// Start is the spec that ramd was started with, and this node in it.
type Start struct {
	Spec   *spec.Cluster
	Node   spec.Node
	loaded specfile.Loaded
	// problem is the reason why the spec file was unusable. If it is set, Spec is the applied spec instead.
	problem string
	key     *clusterkey.File // nil if this host has no cluster key
	// address is the IP address on which the node listens if its host is a name, or empty if that is not known.
	address string
}

func (o Options) load(ctx context.Context) (specfile.Loaded, hclspec.Diagnostics, error) {
	return specfile.Load(ctx, []string{o.SpecPath}, specfile.Options{
		Vars: o.Vars, VarFiles: o.VarFiles, Root: o.SpecRoot, Guarded: true, Evaluator: o.Evaluator,
	})
}

// Read loads the spec and finds this node in it. It fails if the spec is unreadable or invalid, or if the options do
// not select exactly one node.
func (o Options) Read(ctx context.Context) (Start, error) {
	if o.Git.URL != "" {
		return o.readGit(ctx)
	}
	if o.SpecPath == "" {
		return o.startAlone()
	}
	loaded, diagnostics, err := o.load(ctx)
	if err != nil {
		return Start{}, err
	}
	if diagnostics.HasErrors() {
		return Start{}, fmt.Errorf("the spec is not valid:\n%w", diagnostics)
	}
	return o.find(Start{Spec: loaded.Spec, loaded: loaded})
}

// startAlone builds a single-node spec from the flags, for trying out ram. The flags must include an address and select
// no node other than node 1.
func (o Options) startAlone() (Start, error) {
	switch {
	case o.Address == "" || o.Node != "" || o.Watch:
		return Start{}, errors.New("no spec given: use --spec cluster.hcl or RAMD_SPEC. To try ram on one host, " +
			"--address is enough: ramd start --node-id 1 --address 127.0.0.1")
	case o.NodeID > 1:
		return Start{}, fmt.Errorf("no spec given: without one, ramd can only start a new cluster, as node 1. "+
			"Node %d needs the spec of its cluster: ramctrl spec history REV prints it there; copy it to this host, "+
			"and use --spec", o.NodeID)
	}
	c, err := ramdconf.SingleNode(o.ClusterName, o.Address, o.Port)
	if err != nil {
		return Start{}, err
	}
	sources := []hclspec.Source{{Name: "the flags", Text: hclspec.Encode(c)}}
	c, diagnostics := hclspec.Parse(sources, hclspec.Options{})
	if diagnostics.HasErrors() {
		return Start{}, fmt.Errorf("could not build a spec from the flags: %w", diagnostics)
	}
	return o.find(Start{Spec: c, loaded: specfile.Loaded{Spec: c, Sources: sources}})
}

// find adds this node to a Start that has the spec.
func (o Options) find(s Start) (Start, error) {
	nodeIsChosen := o.Node != "" || o.NodeID != 0
	addressIsChosen := o.Address != "" || o.Port != 0
	if !nodeIsChosen && !addressIsChosen {
		// A legacy ramd.conf may name its own node. For any other spec this is zero.
		o.NodeID = s.loaded.Legacy.NodeID
	}
	var err error
	s.Node, err = o.chooseNode(s.Spec)
	return s, err
}

// chooseNode returns the node selected by the flags, or by default the one whose host is a local address.
func (o Options) chooseNode(c *spec.Cluster) (spec.Node, error) {
	if o.ClusterName != "" && o.ClusterName != c.Name {
		return spec.Node{}, fmt.Errorf("the spec is for cluster %q, but --cluster-name or RAMD_CLUSTER_NAME is %q: "+
			"use another spec, or omit the name", c.Name, o.ClusterName)
	}
	if o.Node != "" {
		n, ok := c.Node(o.Node)
		if !ok {
			return n, fmt.Errorf("the spec has no node %q; it has %s", o.Node, NodeNames(c))
		}
		return n, o.checkMatches(n)
	}
	if o.NodeID != 0 || o.Address != "" || o.Port != 0 {
		return o.matchingNode(c)
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return spec.Node{}, fmt.Errorf("could not determine the local node: use --node with one of %s, or RAMD_NODE: %w",
			NodeNames(c), err)
	}
	// Use the addresses that an earlier ramd has saved, if there was one. Without a file, the resolver starts empty.
	resolver := transport.OpenResolver(zerolog.Nop(), "")
	if dir, err := o.existingDataDir(); err == nil {
		resolver = openResolver(zerolog.Nop(), dir) // the daemon logs a problem with the file
	}
	return localNode(context.Background(), c, resolver, addresses)
}

// savedAddressWait is how long a starting ramd waits for DNS before it tries the saved addresses. It is short, because
// the lease of a running primary is not renewed meanwhile.
const savedAddressWait = time.Second

// nameResolver is the part of transport.Resolver that a starting ramd uses.
type nameResolver interface {
	Refresh(ctx context.Context, hosts []string, wait time.Duration)
	Known() map[string][]netip.Addr
}

// localNode returns the only node whose host has one of the addresses in own. While DNS is slow or down, the saved
// addresses decide. If they select no single node, localNode waits for DNS as long as a lookup can take.
func localNode(ctx context.Context, c *spec.Cluster, resolver nameResolver, own []net.Addr) (n spec.Node, err error) {
	var hosts []string
	for _, n := range c.Nodes {
		hosts = append(hosts, n.Host)
	}
	isOwn := func(host string) bool {
		addrs := resolver.Known()[host]
		if addr, err := netip.ParseAddr(host); err == nil {
			addrs = []netip.Addr{addr}
		}
		return slices.ContainsFunc(addrs, func(addr netip.Addr) bool { return isOneOf(addr.AsSlice(), own) })
	}
	for _, wait := range []time.Duration{savedAddressWait, transport.LookupTimeout} {
		resolver.Refresh(ctx, hosts, wait)
		if n, err = nodeWithAddress(c, isOwn); err == nil {
			break
		}
	}
	return n, err
}

// checkMatches returns an error if n does not match the flags.
func (o Options) checkMatches(n spec.Node) error {
	switch {
	case o.NodeID != 0 && o.NodeID != n.ID:
		return fmt.Errorf("node %s has the number %d in the spec, not %d (--node-id, RAMD_NODE_ID)", n.Name, n.ID, o.NodeID)
	case o.Address != "" && o.Address != n.Host:
		return fmt.Errorf("node %s has the host %s in the spec, not %s (--address, RAMD_ADDRESS)", n.Name, n.Host, o.Address)
	case o.Port != 0 && o.Port != n.Ports.API:
		return fmt.Errorf("node %s has ports.api = %d in the spec, not %d (--port, RAMD_API_PORT)", n.Name, n.Ports.API, o.Port)
	}
	return nil
}

// matchingNode returns the only node that matches the flags.
func (o Options) matchingNode(c *spec.Cluster) (spec.Node, error) {
	var found []spec.Node
	var problem error
	for _, n := range c.Nodes {
		err := o.checkMatches(n)
		if err == nil {
			found = append(found, n)
		}
		// If no node matches, report the mismatch of the node with the requested number, or else that of the first.
		if problem == nil || n.ID == o.NodeID {
			problem = err
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return spec.Node{}, fmt.Errorf("the spec has no such node: %w", problem)
	}
	return spec.Node{}, fmt.Errorf("could not determine the local node: nodes %s all match the flags: "+
		"use --node or RAMD_NODE", NodeNames(&spec.Cluster{Nodes: found}))
}

// nodeWithAddress returns the only node whose host is an address of this machine.
func nodeWithAddress(c *spec.Cluster, isOwn func(host string) bool) (spec.Node, error) {
	here := slices.DeleteFunc(slices.Clone(c.Nodes), func(n spec.Node) bool { return !isOwn(n.Host) })
	switch len(here) {
	case 1:
		return here[0], nil
	case 0:
		return spec.Node{}, fmt.Errorf("could not determine the local node: "+
			"none of the nodes %s has a host that is an address of this machine: use --node or RAMD_NODE, "+
			"or correct the spec", NodeNames(c))
	}
	return spec.Node{}, fmt.Errorf("could not determine the local node: "+
		"the hosts of nodes %s are all addresses of this machine: use --node or RAMD_NODE",
		NodeNames(&spec.Cluster{Nodes: here}))
}

// isOneOf reports whether an IP address is one of this machine's addresses.
func isOneOf(ip net.IP, own []net.Addr) bool {
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		if !ok {
			return false
		}
		// Every address of a loopback network is local, not only the configured one.
		inLoopback := network.IP.IsLoopback() && network.Contains(ip)
		return network.IP.Equal(ip) || inLoopback
	})
}

// NodeNames returns the names of all nodes, separated by commas.
func NodeNames(c *spec.Cluster) string {
	names := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		names[i] = n.Name
	}
	return strings.Join(names, ", ")
}

// ChooseDataDir returns the directory in which ramd keeps its state.
func (o Options) ChooseDataDir(s Start) (string, error) {
	if o.DataDir != "" {
		return filepath.Abs(o.DataDir)
	}
	parent, err := statedir.Default()
	return filepath.Join(parent, s.Spec.Name, s.Node.Name), err
}
