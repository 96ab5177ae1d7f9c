package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Repmgr is a repmgr cluster running on the hosts of a test without ram.
type Repmgr struct {
	c *Cluster
	// dir contains the configuration files and logs. It is outside the node directories, so killing a node does not
	// kill repmgrd.
	dir     string
	daemons map[string]*exec.Cmd
}

// repmgrConfig is the configuration of one node. Its arguments are the node ID, the name, the host, and the data,
// binary and working directories. A primary that is unresponsive for two seconds is replaced. repmgrd checks its own
// server every three seconds.
const repmgrConfig = `node_id=%[1]d
node_name='%[2]s'
conninfo='host=%[3]s user=repmgr dbname=repmgr connect_timeout=2'
data_directory='%[4]s'
pg_bindir='%[5]s'
use_replication_slots=yes
failover=automatic
promote_command='%[5]s/repmgr -f %[6]s/%[2]s.conf standby promote'
follow_command='%[5]s/repmgr -f %[6]s/%[2]s.conf standby follow --upstream-node-id=%%n'
monitor_interval_secs=3
reconnect_attempts=2
reconnect_interval=1
repmgrd_pid_file='%[6]s/%[2]s.pid'
`

// StartRepmgr creates a repmgr cluster whose primary is the first node. It skips the test unless repmgr is installed
// and the test runs as root.
func (c *Cluster) StartRepmgr(nodes ...string) *Repmgr {
	c.t.Helper()
	if _, err := os.Stat(filepath.Join(filepath.Dir(c.program("postgres")), "repmgrd")); err != nil || os.Geteuid() != 0 {
		c.t.Skip("needs root, and Debian's package repmgr for this version of PostgreSQL")
	}
	r := &Repmgr{c: c, dir: filepath.Join(c.dir, "repmgr"), daemons: map[string]*exec.Cmd{}}
	c.must(os.MkdirAll(r.dir, 0o755))
	primary := nodes[0]
	c.InitForeign(primary)
	c.ChownToOwner(primary, r.dir)
	c.Append(primary, "pg_hba.conf", trustHosts)
	c.Append(primary, "postgresql.auto.conf",
		"cluster_name = 'test'\nwal_log_hints = on\nshared_preload_libraries = 'repmgr'\n")
	c.StartUnmanaged(primary)
	c.createApp(primary)
	c.SQLUnmanaged(primary, "postgres", "CREATE ROLE repmgr SUPERUSER LOGIN")
	c.SQLUnmanaged(primary, "postgres", "CREATE DATABASE repmgr OWNER repmgr")
	for i, node := range nodes {
		text := fmt.Sprintf(repmgrConfig, i+1, node, c.Host(node), c.DataDir(node),
			filepath.Dir(c.program("postgres")), r.dir)
		c.must(os.WriteFile(r.File(node), []byte(text), 0o644))
		if i == 0 {
			r.Run(node, "primary", "register")
		} else {
			c.makeDataDir(node)
			r.Run(node, "-h", c.Host(primary), "-U", "repmgr", "-d", "repmgr", "standby", "clone", "--fast-checkpoint")
			c.StartUnmanaged(node)
			r.Run(node, "standby", "register", "--wait-sync=20")
		}
		r.startDaemon(node)
	}
	return r
}

// startDaemon starts a node's repmgrd. It is killed when the test ends.
func (r *Repmgr) startDaemon(node string) {
	r.c.t.Helper()
	log, err := os.Create(filepath.Join(r.dir, node+".log"))
	r.c.must(err)
	defer log.Close()
	cmd := r.c.asOwner(node, "repmgrd", "-f", r.File(node), "--daemonize=false")
	cmd.Stdout, cmd.Stderr = log, log
	testenv.Start(r.c.t, cmd)
	r.daemons[node] = cmd
	r.c.t.Cleanup(func() {
		if r.c.t.Failed() || os.Getenv("RAM_TEST_KEEP") != "" {
			r.c.t.Logf("repmgrd of node %s:\n%s", node, r.Log(node))
		}
	})
}

// File returns the path of a node's configuration file.
func (r *Repmgr) File(node string) string { return filepath.Join(r.dir, node+".conf") }

// Log returns the tail of the log of a node's repmgrd.
func (r *Repmgr) Log(node string) string { return Tail(filepath.Join(r.dir, node+".log"), 60) }

// Run runs repmgr with the configuration of a node.
func (r *Repmgr) Run(node string, args ...string) {
	r.c.t.Helper()
	r.c.output(r.c.asOwner(node, "repmgr", append([]string{"-f", r.File(node)}, args...)...))
}

// Runs reports whether a node's repmgrd is running.
func (r *Repmgr) Runs(node string) bool {
	return syscall.Kill(r.daemons[node].Process.Pid, 0) == nil
}

// PID returns the process ID of a node's repmgrd.
func (r *Repmgr) PID(node string) int { return r.daemons[node].Process.Pid }
