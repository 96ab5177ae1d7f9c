package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// BusyScale is pgbench's scale factor on busy hosts, which gives about 600 MB.
const BusyScale = 40

// busyTimeout replaces cluster.Timeout. A major upgrade under the load takes up to four minutes.
const busyTimeout = 7 * time.Minute

// BusyParameters returns PostgreSQL's settings on busy hosts.
func BusyParameters() map[string]string {
	return map[string]string{"shared_buffers": "1GB", "checkpoint_timeout": "15min"}
}

// MountVolumes gives every node a block device that is limited to 3,000 requests and 125 MB per second. Its StateDisk
// and its DataDisk are directories of one file system on that device. It must be called before the first process
// starts, and requires loop devices, mkfs.ext4, and the cgroup controller blkio or io.
func (c *Cluster) MountVolumes() {
	c.T().Helper()
	for _, node := range c.names {
		v, err := newVolume(c.DiskDir(node, StateDisk), c.DiskDir(node, DataDisk))
		c.must(err)
		c.HostOf(node).volume = v
	}
	c.saveLogsAtEnd()
	c.SetTimeout(busyTimeout)
}

// KillTree is like the method of cluster.Cluster. A host with a volume also loses its cache, as in a reboot, but none
// of its writes; see CutPower.
func (c *Cluster) KillTree(nodes ...string) {
	c.T().Helper()
	c.Cluster.KillTree(nodes...)
	for _, node := range nodes {
		if v := c.HostOf(node).volume; v != nil {
			v.evict()
		}
	}
}

// CutPower disconnects and kills hosts that have volumes. They lose their page caches, including all writes that have
// not reached the devices. The file systems are then mounted again, but the hosts stay disconnected. The test must have
// no open files on those volumes.
func (c *Cluster) CutPower(nodes ...string) {
	c.T().Helper()
	c.Net.Cut(nodes...)
	for _, node := range nodes {
		c.HostOf(node).StopAll() // no process may react to the I/O errors
		c.must(c.HostOf(node).volume.shutDown())
	}
	c.Cluster.KillTree(nodes...)
	for _, node := range nodes {
		c.must(c.HostOf(node).volume.remount())
	}
}

// SyncVolumes makes all writes to the volumes of the nodes durable. It does nothing without volumes.
func (c *Cluster) SyncVolumes() {
	c.T().Helper()
	for _, host := range c.network.hosts {
		if host.volume != nil {
			c.must(host.volume.sync())
		}
	}
}

// BytesRead returns a counter of the bytes that a node has read from its volume, as opposed to its page cache.
func (c *Cluster) BytesRead(node string) int64 {
	c.T().Helper()
	count, err := c.HostOf(node).volume.bytesRead()
	c.must(err)
	return count
}

// AccountsPerScale is the number of rows in pgbench_accounts for each unit of the scale factor.
const AccountsPerScale = 100_000

// StartUpdates updates 1,000 random rows of pgbench_accounts per second, until stop is called or the test ends. scale is
// the scale factor of that table. The load is divided among the routes, each of which has a pgbench as in StartPgbench.
func (c *Cluster) StartUpdates(scale int, routes ...*pgx.ConnConfig) (stop func()) {
	c.T().Helper()
	// A transaction updates many rows, because the hosts share a few cores and the load is meant for their disks.
	const rowsPerSecond, rowsPerTransaction = 1000, 50
	var script strings.Builder
	var keys []string
	for i := range rowsPerTransaction {
		fmt.Fprintf(&script, "\\set k%d random(1, %d)\n", i, scale*AccountsPerScale)
		keys = append(keys, fmt.Sprint(":k", i))
	}
	fmt.Fprintf(&script, "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid IN (%s)\n", strings.Join(keys, ","))
	file := c.clientFile("updates.sql")
	c.must(os.WriteFile(file, []byte(script.String()), 0o644))

	rate := strconv.Itoa(rowsPerSecond / rowsPerTransaction / len(routes))
	var stops []func()
	for _, route := range routes {
		stops = append(stops, c.startPgbench(route, "--file", file, "--rate", rate, "--client", "2"))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// UseNewestPgBouncer makes every ramd that starts from now on run the PgBouncer of .ci/install/pgbouncer.sh. It skips
// the test if that program is not available.
func (c *Cluster) UseNewestPgBouncer() {
	c.T().Helper()
	program := testenv.Provide(c.T(), "pgbouncer")
	if program == "" {
		c.T().Skip("missing: the newest PgBouncer can be installed only on Debian")
	}
	c.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
}
