package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/vishvananda/netlink"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Cluster is a cluster.Cluster whose hosts can fail. Its methods must be called from the test's goroutine, and fail the
// test on error.
type Cluster struct {
	*cluster.Cluster
	// Net is the switch between the hosts.
	Net *Net
	// Client is the host on which ramctrl and the writers run.
	Client *Host

	network *network
	base    cluster.Spec // passed to New
	timing  Timing       // passed to New
	names   []string     // node names, in address order
	removed []string     // nodes that were removed from the spec
	tables  int          // created by newTable
	// firstHBA are the lines that UseSpec puts before the one that clients need.
	firstHBA []string
	// superuser caches the result of Superuser until the spec changes.
	superuser *pgx.ConnConfig

	// The state of the faults in partial.go.
	repairs       []func()    // each repairs one fault
	repairQueries []nodeQuery // each repairs one fault, and needs a running server
	walDamaged    bool        // whether a node has lost WAL in the current round of the soak
}

// Timing is the failover block of a cluster's spec. A zero field has ram's default.
type Timing struct{ Detect, Lease time.Duration }

var (
	// Defaults is for benchmarks, and for tests that pass even if a busy machine causes additional failovers.
	Defaults = Timing{}
	// Relaxed is for tests that expect only the failovers that they cause.
	Relaxed = Timing{Detect: 3 * time.Second, Lease: 9 * time.Second}
	// LongLease is for tests in which the primary must keep its lease while ramds are stopped or frozen.
	LongLease = Timing{Detect: 3 * time.Second, Lease: time.Minute}
)

func (t Timing) block() string {
	text := "  failover {\n"
	if t.Detect != 0 {
		text += fmt.Sprintf("    detect = %q\n", t.Detect)
	}
	if t.Lease != 0 {
		text += fmt.Sprintf("    lease = %q\n", t.Lease)
	}
	return text + "  }\n"
}

// New creates a client host and a host for each node of a spec. All nodes have the cluster key; none runs yet.
func New(t testing.TB, s cluster.Spec, timing Timing) *Cluster {
	t.Helper()
	return newCluster(t, s, timing, false)
}

// VirtualAddress is an unused address in the subnet of the hosts.
const VirtualAddress = "10.77.1.200"

// NewBridged is like New, but the switch is an Ethernet bridge. The hosts use ARP and NDP, so that a virtual address can
// move between them. A host then also detects a silent neighbor, after some seconds.
func NewBridged(t testing.TB, s cluster.Spec, timing Timing) *Cluster {
	t.Helper()
	return newCluster(t, s, timing, true)
}

func newCluster(t testing.TB, s cluster.Spec, timing Timing, bridged bool) *Cluster {
	t.Helper()
	Need(t)
	n := newNetwork(t, s.Nodes, bridged)
	c := &Cluster{Cluster: cluster.NewOn(t, n, ""), Net: n.net, Client: n.client, network: n}
	c.base, c.timing, c.names = s, timing, s.Nodes
	t.Cleanup(c.endFaults) // runs before the nodes are stopped
	c.UseSpec(s)
	c.generateKey()
	return c
}

// UsePrograms is like the method of cluster.Cluster, but also generates a new cluster key with the ramctrl in dir,
// because an earlier build may not accept the current key format.
func (c *Cluster) UsePrograms(dir string) {
	c.T().Helper()
	c.Cluster.UsePrograms(dir)
	c.must(os.Remove(c.clientFile(keyFile)))
	c.generateKey()
}

func (c *Cluster) generateKey() {
	c.T().Helper()
	c.CtlOK("keygen", c.clientFile(keyFile))
	c.InstallKey(c.names...)
}

// UseSpec is like SetSpec, but adds automatic failover with the Timing passed to New, and the hba line that clients
// need.
func (c *Cluster) UseSpec(s cluster.Spec) {
	c.superuser = nil
	s.UseDefaults, s.Cluster = true, c.timing.block()+s.Cluster
	hba := ""
	for _, line := range c.firstHBA {
		hba += fmt.Sprintf("%q, ", line)
	}
	hba += `"host all all 10.77.0.0/16 scram-sha-256"`
	if c.Net.bridged {
		hba += `, "host all all fd77::/64 scram-sha-256"`
	}
	s.Postgres += "    hba = [" + hba + "]\n"
	c.SetSpec(s.String())
}

// keyFile is the name of the cluster key in the directories of the client and the nodes.
const keyFile = "cluster.key"

// InstallKey copies the client's cluster key to nodes, whose ramds use it from their next start on.
func (c *Cluster) InstallKey(names ...string) {
	c.T().Helper()
	key, err := os.ReadFile(c.clientFile(keyFile))
	c.must(err)
	for _, name := range names {
		file := filepath.Join(c.Dir(name), keyFile)
		c.must(os.MkdirAll(c.Dir(name), 0o755))
		c.must(os.WriteFile(file, key, 0o600))
		c.SetFlags(name, "--key-file", file)
	}
}

// clientFile returns the path of a file in the client's directory.
func (c *Cluster) clientFile(name string) string {
	c.T().Helper()
	c.must(os.MkdirAll(c.Dir(clientName), 0o755))
	return filepath.Join(c.Dir(clientName), name)
}

// HostOf returns the host of a node.
func (c *Cluster) HostOf(node string) *Host { return c.network.host(node) }

// HostsWith returns the nodes whose kernel has an address.
func (c *Cluster) HostsWith(address string) []string {
	return slices.DeleteFunc(c.Nodes(), func(node string) bool {
		var own []netlink.Addr
		_ = c.HostOf(node).space.do(func() (err error) {
			own, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
			return err
		})
		return !slices.ContainsFunc(own, func(a netlink.Addr) bool { return a.IP.String() == address })
	})
}

// Nodes returns the names of all nodes, in spec order.
func (c *Cluster) Nodes() []string { return slices.Clone(c.names) }

// Others returns the names of all nodes except the given ones.
func (c *Cluster) Others(except ...string) []string {
	return slices.DeleteFunc(c.Nodes(), func(name string) bool { return slices.Contains(except, name) })
}

// standbys returns the names of the nodes that should follow primary.
func (c *Cluster) standbys(primary string) []string {
	return c.Others(slices.Concat([]string{primary}, c.removed, c.base.Witnesses)...)
}

// runs reports whether a node's ramd is running, even if it is frozen or partitioned.
func (c *Cluster) runs(node string) bool { return slices.Contains(c.Running(), node) }

// Form starts ramd on all hosts, applies the spec and waits for convergence.
func (c *Cluster) Form() {
	c.T().Helper()
	c.Start(c.names...)
	c.Apply("")
	c.AwaitConverged()
}

func (c *Cluster) must(err error) {
	c.T().Helper()
	if err != nil {
		c.T().Fatal(err)
	}
}
