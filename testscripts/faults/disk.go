package faults

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/testscripts/cluster"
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

// MountDisks mounts two 1 GB tmpfs disks for every node, and updates the spec to use them. It must be called before the
// first ramd starts.
func (c *Cluster) MountDisks() {
	c.T().Helper()
	c.base.Node = maps.Clone(c.base.Node)
	if c.base.Node == nil {
		c.base.Node = map[string]string{}
	}
	for _, name := range c.names {
		for _, disk := range []Disk{StateDisk, DataDisk} {
			dir := filepath.Join(c.Dir(name), string(disk))
			c.must(os.MkdirAll(dir, 0o755))
			c.must(unix.Mount("faults", dir, "tmpfs", 0, "size=1g,mode=0755"))
		}
		if slices.Contains(c.base.Witnesses, name) {
			continue
		}
		c.SetDataDir(name, filepath.Join(c.Dir(name), string(DataDisk), "postgres"))
		c.base.Node[name] += fmt.Sprintf("    data_dir = %q\n", c.DataDir(name))
	}
	c.UseSpec(c.base)
}

// LeaveSpace fills a node's disk until size bytes are free.
func (c *Cluster) LeaveSpace(node string, disk Disk, size int64) {
	c.T().Helper()
	dir := filepath.Join(c.Dir(node), string(disk))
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
	c.must(cluster.FillDisk(filepath.Join(c.Dir(node), string(disk), filler)))
}

// FreeDisks frees the space used by FillDisk and LeaveSpace.
func (c *Cluster) FreeDisks() {
	for _, name := range c.names {
		for _, disk := range []Disk{StateDisk, DataDisk} {
			_ = os.Remove(filepath.Join(c.Dir(name), string(disk), filler))
		}
	}
}
