package faults

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// clientName is the name of the client host, which no node may have.
const clientName = "client"

// network is the cluster.Network of one test: a Host for each node and one for the client, connected by a Net.
type network struct {
	net    *Net
	client *Host
	hosts  map[string]*Host // by node
	// dir is the default working directory on all hosts. If the test run is killed, the next run finds the hosts'
	// namespaces through the processes that use dir.
	dir string
}

// leftovers ensures that clearLeftovers runs once, before the first network is created.
var leftovers sync.Once

// newNetwork creates the hosts. Their processes are killed and the hosts are removed when the test ends.
func newNetwork(t testing.TB, nodes []string, bridged bool) *network {
	t.Helper()
	leftovers.Do(clearLeftovers)
	dir, release, err := cluster.MakeDir(dirPrefix)
	if err != nil {
		t.Fatal(err)
	}
	n := &network{net: NewNet(), hosts: map[string]*Host{}, dir: dir}
	n.net.bridged = bridged
	t.Cleanup(func() {
		n.net.Close()
		_ = os.RemoveAll(dir)
		release()
	})
	for i, name := range nodes {
		n.hosts[name] = n.newHost(t, name, i+1)
	}
	n.client = n.newHost(t, clientName, len(nodes)+1)
	return n
}

// newHost creates a host whose address ends with number. It is removed when the test ends.
func (n *network) newHost(t testing.TB, name string, number int) *Host {
	h, err := NewHost(n.net, name, netip.AddrFrom4([4]byte{10, 77, 1, byte(number)}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := h.Close(); err != nil {
			t.Errorf("host %s: %v", name, err)
		}
	})
	return h
}

func (n *network) host(node string) *Host {
	h, ok := n.hosts[node]
	if !ok {
		panic(fmt.Sprintf("faults: the test has no node %q", node))
	}
	return h
}

func (n *network) Addr(node string) string { return n.host(node).Addr.String() }

func (n *network) Start(node string, cmd *exec.Cmd) error {
	if cmd.Dir == "" {
		cmd.Dir = n.dir
	}
	return n.host(node).Start(cmd)
}

func (n *network) StartClient(cmd *exec.Cmd) error { return n.client.Start(cmd) }

func (n *network) Dial(ctx context.Context, protocol, addr string) (net.Conn, error) {
	return n.client.Dial(ctx, protocol, addr)
}

func (n *network) Processes(nodes ...string) []cluster.Process {
	if len(nodes) == 0 {
		nodes = slices.Collect(maps.Keys(n.hosts))
	}
	return describe(n.pids(nodes))
}

func (n *network) Kill(nodes ...string) error {
	return killIn(func() []int { return n.pids(nodes) })
}

func (n *network) pids(nodes []string) []int {
	spaces := map[string]bool{}
	for _, node := range nodes {
		spaces[n.host(node).space.id] = true
	}
	return pidsIn(spaces)
}

// dirPrefix is the name prefix of network directories.
const dirPrefix = "ramf-"

// clearLeftovers kills the processes on the hosts of test runs that were killed, and removes their directories.
func clearLeftovers() {
	cluster.ClearLeftovers(dirPrefix, func(dir string) {
		if killIn(func() []int { return leftIn(dir) }) == nil {
			os.RemoveAll(dir)
		}
	})
}

// leftIn returns the processes of the test run whose files are in dir. It finds the processes whose executable or
// working directory is in dir, and returns all processes in their network namespaces.
func leftIn(dir string) []int {
	home, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return nil
	}
	spaces := map[string]bool{}
	procs, _ := filepath.Glob("/proc/[0-9]*")
	for _, proc := range procs {
		for _, link := range []string{"exe", "cwd"} {
			target, _ := os.Readlink(filepath.Join(proc, link))
			id, err := os.Readlink(filepath.Join(proc, "ns/net"))
			if strings.HasPrefix(target+"/", dir+"/") && err == nil && id != home {
				spaces[id] = true
			}
		}
	}
	return pidsIn(spaces)
}
