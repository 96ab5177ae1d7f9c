package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// CreateHomes puts the data directories of nodes in a directory owned by the PostgreSQL user, like /var/lib/postgresql.
// It requires root.
func (c *Cluster) CreateHomes(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		c.must(os.MkdirAll(c.Home(node), 0o755))
		c.chownToPostgres(c.Home(node))
		c.SetDataDir(node, filepath.Join(c.Home(node), "main"))
	}
}

// Home returns the directory that CreateHomes creates for a node.
func (c *Cluster) Home(node string) string { return filepath.Join(c.Dir(node), "home") }

// Import returns the spec that "ramctrl spec import" generates, with the failover timeouts of a Spec. The nodes get the
// given names, in order of discovery.
func (c *Cluster) Import(conninfo string, nodes ...string) string {
	c.t.Helper()
	imported := c.CtlOK("import", conninfo, "--name", Name)
	for i, name := range nodes {
		imported = strings.Replace(imported, fmt.Sprintf("node%d", i+1), name, 1)
	}
	return strings.Replace(imported, "  bootstrap {", failoverBlock("", 0)+"  bootstrap {", 1)
}

// AwaitUnmanaged waits until the cluster is formed, and every member has reported the state of its server to the
// Raft leader. Until then, a plan for an adoption may lack details, warnings and rejections.
func (c *Cluster) AwaitUnmanaged() {
	c.t.Helper()
	c.AwaitFormed()
	c.Await("every node has reported the state of its server", func(s status.Status) error {
		for _, n := range s.Nodes {
			if n.State == status.NodeUnreachable || n.State == status.NodeStarting {
				return fmt.Errorf("node %s is %s", n.Name, n.State)
			}
		}
		return nil
	})
}

// InitUnmanaged creates a node's data directory with initdb and starts its server, without ram. Loopback connections use
// trust authentication.
func (c *Cluster) InitUnmanaged(node string) {
	c.t.Helper()
	c.InitForeign(node)
	c.Append(node, "pg_hba.conf", trustHosts)
	c.Append(node, "postgresql.auto.conf", "work_mem = '7MB'\n")
	c.StartUnmanaged(node)
	c.createApp(node)
}

const trustHosts = "host all all 127.0.0.0/8 trust\nhost replication all 127.0.0.0/8 trust\n"

// CloneUnmanaged clones a standby with a replication slot from an unmanaged server, and starts it.
func (c *Cluster) CloneUnmanaged(from, to string) {
	c.t.Helper()
	c.cloneManually(from, to, pg.Conninfo{"user": "postgres"}, "-C", "-S", "manual_"+to)
	c.StartUnmanaged(to)
}

// StartUnmanaged starts a server on a node's data directory, without ram.
func (c *Cluster) StartUnmanaged(node string) {
	c.t.Helper()
	c.startUnmanagedAt(node, c.Host(node))
}

// SetSegmentSize changes the WAL segment size of a server that has been shut down.
func (c *Cluster) SetSegmentSize(node string, megabytes int) {
	c.t.Helper()
	c.output(c.asOwner(node, "pg_resetwal", fmt.Sprint("--wal-segsize=", megabytes), c.DataDir(node)))
}

// LeaveNetwork restarts an unmanaged server so that it listens only on its Unix socket.
func (c *Cluster) LeaveNetwork(node string) {
	c.t.Helper()
	c.PgCtl(node, "stop", "-w", "-m", "fast")
	c.startUnmanagedAt(node, "")
}

func (c *Cluster) startUnmanagedAt(node, addresses string) {
	c.t.Helper()
	dir := c.unmanagedDir(node)
	c.PgCtl(node, "start", "-w", "-l", filepath.Join(dir, "log"), "-o",
		"-c listen_addresses="+addresses+" -c unix_socket_directories="+dir)
}

// unmanagedDir returns the directory for the socket and log of an unmanaged server.
func (c *Cluster) unmanagedDir(node string) string {
	c.t.Helper()
	dir := filepath.Join(c.Dir(node), "outside")
	c.must(os.MkdirAll(dir, 0o755))
	c.ChownToOwner(node, dir)
	return dir
}

// ChownToOwner changes the owner of path to that of a node's data directory.
func (c *Cluster) ChownToOwner(node, path string) {
	c.t.Helper()
	info, err := os.Stat(c.DataDir(node))
	c.must(err)
	owner := info.Sys().(*syscall.Stat_t)
	c.must(os.Chown(path, int(owner.Uid), int(owner.Gid)))
}

// createApp creates the login role app.
func (c *Cluster) createApp(node string) {
	c.t.Helper()
	c.SQLUnmanaged(node, "postgres", "CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app")
}

// SQLUnmanaged runs statements as role on an unmanaged server, and returns the output split at white space.
func (c *Cluster) SQLUnmanaged(node, role, sql string) []string {
	c.t.Helper()
	return strings.Fields(c.output(c.asOwner(node, "psql", "-XAtqw", "-v", "ON_ERROR_STOP=1", "-h", c.unmanagedDir(node),
		"-U", role, "-c", sql, "postgres")))
}

// These constants make Debian's tools bypass systemd. Otherwise the tools would start the server as a service, and ram
// does not adopt an active service.
const (
	skipSystemd    = "_SYSTEMCTL_SKIP_REDIRECT"
	outsideSystemd = skipSystemd + "=1"
)

// CreateDebian creates and starts a node's server with Debian's tools, and returns its configuration directory. It
// requires root.
func (c *Cluster) CreateDebian(node string) string {
	c.t.Helper()
	etc := c.configureDebian(node)
	c.debian("pg_ctlcluster", filepath.Base(filepath.Dir(etc)), filepath.Base(etc), "start")
	c.createApp(node)
	return etc
}

// CloneDebian is like CreateDebian, but replaces the data directory with a pg_basebackup clone that uses a slot.
func (c *Cluster) CloneDebian(from, to string) string {
	c.t.Helper()
	etc := c.configureDebian(to)
	c.must(os.RemoveAll(c.DataDir(to)))
	c.cloneManually(from, to, pg.Conninfo{"user": "postgres"}, "-C", "-S", "manual_"+to)
	c.debian("pg_ctlcluster", filepath.Base(filepath.Dir(etc)), filepath.Base(etc), "start")
	return etc
}

func (c *Cluster) configureDebian(node string) (etc string) {
	c.t.Helper()
	major, name := strconv.Itoa(pgtest.Major(c.t)), fmt.Sprintf("ramtest%dx%d%s", os.Getpid(), c.block.n, node)
	c.Setenv(skipSystemd, "1")
	etc = filepath.Join("/etc/postgresql", major, name)
	pidFile := "/var/run/postgresql/" + major + "-" + name + ".pid"
	c.t.Cleanup(func() { os.RemoveAll(etc); os.Remove(pidFile) })
	c.CreateHomes(node)
	socket := filepath.Join(c.Dir(node), "outside")
	c.must(os.Mkdir(socket, 0o777))
	c.must(os.Chmod(socket, 0o777))
	c.debian("pg_createcluster", "-d", c.DataDir(node), "-s", socket, "-l", filepath.Join(socket, "log"), "-p", "5432",
		major, name)
	hba := filepath.Join(etc, "pg_hba.conf")
	original, err := os.ReadFile(hba)
	c.must(err)
	c.must(os.WriteFile(hba, append([]byte(trustHosts), original...), 0o640)) // preserves the owner
	c.must(appendTo(filepath.Join(etc, "postgresql.conf"),
		"listen_addresses = '"+c.Host(node)+"'\nexternal_pid_file = '"+pidFile+"'\n"))
	c.must(os.WriteFile(filepath.Join(etc, "conf.d", "memory.conf"), []byte("shared_buffers = '16MB'\nwork_mem = '7MB'\n"), 0o644))
	return etc
}

// debian runs one of Debian's tools.
func (c *Cluster) debian(program string, args ...string) {
	c.t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(Environment(), outsideSystemd)
	c.output(cmd)
}

func appendTo(file, text string) error {
	f, err := os.OpenFile(file, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
