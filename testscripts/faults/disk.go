package faults

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Disk identifies one of the two disks that MountDisks creates for each node.
type Disk string

const (
	// StateDisk contains ramd's state, with the Raft log.
	StateDisk Disk = "state"
	// DataDisk contains PostgreSQL's data directory, with the WAL.
	DataDisk Disk = "data"
)

// filler is the file that fills a disk.
const filler = "filler"

// DiskDir returns the mount point of a node's disk.
func (c *Cluster) DiskDir(node string, disk Disk) string {
	return filepath.Join(c.Dir(node), string(disk))
}

// MountDisks mounts two tmpfs disks of a size for every node, and updates the spec to use them. It must be called before
// the first ramd starts.
func (c *Cluster) MountDisks(size pg.Bytes) {
	c.T().Helper()
	for _, name := range c.names {
		for _, disk := range []Disk{StateDisk, DataDisk} {
			dir := c.DiskDir(name, disk)
			c.must(os.MkdirAll(dir, 0o755))
			c.must(unix.Mount("faults", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0755", int64(size))))
		}
	}
	c.saveLogsAtEnd()
	c.useDataDisks()
}

// useDataDisks updates the spec, so that each node's data directory is on its DataDisk.
func (c *Cluster) useDataDisks() {
	c.base.Node = maps.Clone(c.base.Node)
	if c.base.Node == nil {
		c.base.Node = map[string]string{}
	}
	for _, name := range c.names {
		if slices.Contains(c.base.Witnesses, name) {
			continue
		}
		c.SetDataDir(name, filepath.Join(c.Dir(name), string(DataDisk), "postgres"))
		c.base.Node[name] += fmt.Sprintf("    data_dir = %q\n", c.DataDir(name))
	}
	c.UseSpec(c.base)
}

// saveLogsAtEnd calls saveLogs for all current nodes when the test ends.
func (c *Cluster) saveLogsAtEnd() {
	nodes := c.Nodes()
	c.T().Cleanup(func() { c.saveLogs(nodes...) })
}

// saveLogs appends the logs on the nodes' disks to files that outlive those disks.
func (c *Cluster) saveLogs(nodes ...string) {
	for _, node := range nodes {
		logs, _ := filepath.Glob(filepath.Join(c.StateDir(node), "*.log"))
		for _, log := range logs {
			saved := filepath.Join(c.Dir(node), "saved-"+filepath.Base(log))
			earlier, _ := os.ReadFile(saved)
			text, _ := os.ReadFile(log)
			_ = os.WriteFile(saved, append(earlier, text...), 0o644)
		}
	}
}

// LeaveSpace fills a node's disk until size bytes are free.
func (c *Cluster) LeaveSpace(node string, disk Disk, size int64) {
	c.T().Helper()
	dir := c.DiskDir(node, disk)
	file, err := os.Create(filepath.Join(dir, filler))
	c.must(err)
	defer file.Close()
	var s unix.Statfs_t
	c.must(unix.Statfs(dir, &s))
	c.must(unix.Fallocate(int(file.Fd()), 0, 0, int64(s.Bavail)*s.Bsize-size))
}

// FillDisk fills a node's disk completely.
func (c *Cluster) FillDisk(node string, disk Disk) {
	c.T().Helper()
	path := filepath.Join(c.DiskDir(node, disk), filler)
	if c.HostOf(node).volume == nil {
		c.must(cluster.FillDisk(path))
		return
	}
	// Writing would take minutes. Unlike tmpfs, ext4 keeps the blocks of an allocation that fails.
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	if err == nil {
		defer file.Close()
		err = unix.Fallocate(int(file.Fd()), 0, 0, volumeSize)
	}
	if !errors.Is(err, unix.ENOSPC) {
		c.T().Fatalf("the volume of node %s is not full: %v", node, err)
	}
}

// FreeDisks frees the space used by FillDisk and LeaveSpace.
func (c *Cluster) FreeDisks() {
	for _, name := range c.names {
		for _, disk := range []Disk{StateDisk, DataDisk} {
			_ = os.Remove(filepath.Join(c.Dir(name), string(disk), filler))
		}
	}
}
