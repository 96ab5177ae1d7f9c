package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// Network provides the hosts of a cluster: one for each node, and a client host from which the test connects. All
// hosts share this machine's file system and process IDs. Its methods may be called concurrently.
type Network interface {
	// Addr returns the IP address of a node's host.
	Addr(node string) string
	// Start starts a command on a node's host.
	Start(node string, cmd *exec.Cmd) error
	// StartClient starts a command on the client host.
	StartClient(cmd *exec.Cmd) error
	// Dial connects from the client host.
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
	// Processes lists the processes of the given nodes, or of all nodes if none is given.
	Processes(nodes ...string) []Process
	// Kill kills all processes of the given nodes simultaneously, and removes their shared memory.
	Kill(nodes ...string) error
}

// NewOn is like NewIdle, but runs the cluster on the hosts of network, which must outlive the cluster's cleanup.
//
// Such hosts may be partitioned or frozen, so Status queries all nodes concurrently, Credentials are fetched only once,
// and ramctrl is killed after Timeout. The API is reached over TLS, because ramd accepts a token in clear text only
// from a loopback address.
func NewOn(t testing.TB, network Network, spec string) *Cluster {
	t.Helper()
	c := NewIdle(t, spec)
	c.network, c.remote = network, true
	// Certificates are not verified here; the packages interfaces and membership cover that.
	c.http.Transport = &http.Transport{DialContext: network.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	c.SetSpec(spec) // again, with the addresses of network
	return c
}

// loopback is the default Network. Hosts are loopback addresses, and a process belongs to the node whose directory
// it uses.
type loopback struct{ c *Cluster }

func (l loopback) Addr(node string) string { return l.c.block.addr(slices.Index(l.c.hosts, node)) }

// Start returns when Processes and Kill can find the process. They search command lines, and the kernel publishes the
// command line only after cmd.Start has returned.
func (loopback) Start(_ string, cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	for {
		p, runs := ReadProcess(cmd.Process.Pid)
		if !runs || p.Command != "" {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
}

func (loopback) StartClient(cmd *exec.Cmd) error { return cmd.Start() }

func (loopback) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (l loopback) Processes(nodes ...string) []Process {
	if len(nodes) == 0 {
		return processesBelow(l.c.dir)
	}
	var found []Process
	for _, node := range nodes {
		found = append(found, processesBelow(l.c.Dir(node))...)
	}
	return found
}

func (l loopback) Kill(nodes ...string) error {
	var dirs []string
	var processes []Process
	for _, node := range nodes {
		dirs, processes = append(dirs, l.c.Dir(node)), append(processes, l.Processes(node)...)
	}
	memory := mappedMemory(processes)
	killBelow(dirs...)
	var errs []error
	for _, file := range memory {
		if _, err := os.Stat(file); err == nil {
			errs = append(errs, fmt.Errorf("the shared memory file %s of a killed server was not removed", file))
		}
	}
	return errors.Join(errs...)
}

// RemoveSharedMemory removes the files in /dev/shm that a node's running server uses, as systemd-logind does when the last
// session of a user ends.
func (c *Cluster) RemoveSharedMemory(node string) {
	c.t.Helper()
	for _, file := range mappedMemory(c.Processes(node)) {
		c.must(os.Remove(file))
	}
}

// mappedMemory lists the files of PostgreSQL's dynamic shared memory that the processes have mapped.
func mappedMemory(processes []Process) []string {
	files := map[string]bool{}
	for _, p := range processes {
		proc, err := procfs.NewProc(p.PID)
		if err != nil {
			continue
		}
		mappings, _ := proc.ProcMaps()
		for _, m := range mappings {
			if strings.HasPrefix(m.Pathname, "/dev/shm/PostgreSQL.") {
				files[m.Pathname] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(files))
}

// OverlayEtc makes the files in dir replace those of /etc for every ramd started from now on, and for its children. It
// requires root. Each file must exist in /etc, and later changes must not replace its inode.
func (c *Cluster) OverlayEtc(dir string) { c.network = etcOverlay{c.network, dir} }

// etcOverlay starts the commands of nodes in mount namespaces of their own.
type etcOverlay struct {
	Network
	dir string
}

func (o etcOverlay) Start(node string, cmd *exec.Cmd) error {
	const script = `for file in "$0"/*; do mount --bind "$file" "/etc/${file##*/}" || exit; done; exec "$@"`
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script, o.dir}, cmd.Args...)
	cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS // Go also makes all mounts private
	return o.Network.Start(node, cmd)
}

// UnshareDir gives every ramd that is started from now on its own directory at a path, which it creates. The result maps
// a node and a file name to the path under which the test finds that node's file. It requires root.
func (c *Cluster) UnshareDir(path string) (fileOf func(node, name string) string) {
	c.must(os.MkdirAll(path, 0o755))
	c.network = ownDirs{c.network, path}
	return func(node, name string) string {
		c.must(os.MkdirAll(path+"-"+node, 0o755))
		return path + "-" + node + "/" + name
	}
}

type ownDirs struct {
	Network
	path string
}

func (o ownDirs) Start(node string, cmd *exec.Cmd) error {
	const script = `mkdir -p "$0-$1" && mount --bind "$0-$1" "$0" && shift && exec "$@"`
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script, o.path, node}, cmd.Args...)
	cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS
	return o.Network.Start(node, cmd)
}
