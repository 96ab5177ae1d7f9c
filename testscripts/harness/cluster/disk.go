package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// WipeRamd removes the state of a stopped ramd, except for a PostgreSQL data directory within it.
func (c *Cluster) WipeRamd(name string) {
	c.t.Helper()
	if c.nodes[name].runs() {
		c.t.Fatalf("ramd of node %s is running: stop it before its directory is wiped", name)
	}
	entries, err := os.ReadDir(c.StateDir(name))
	c.must(err)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "postgres") {
			c.must(os.RemoveAll(filepath.Join(c.StateDir(name), e.Name())))
		}
	}
}

// WipeData removes a node's PostgreSQL data directory, which must not be in use.
func (c *Cluster) WipeData(name string) {
	c.t.Helper()
	c.must(os.RemoveAll(c.DataDir(name)))
}

// InitForeign runs initdb to create an unrelated cluster at a node's data directory path, which must not exist.
func (c *Cluster) InitForeign(name string) {
	c.t.Helper()
	c.makeDataDir(name)
	c.output(c.asOwner(name, "initdb", "-D", c.DataDir(name), "-N", "-A", "trust", "--locale=C", "-U", "postgres"))
}

// makeDataDir creates a node's empty data directory for PostgreSQL's user. It must not exist.
func (c *Cluster) makeDataDir(name string) {
	c.t.Helper()
	c.must(os.MkdirAll(c.StateDir(name), 0o755))
	c.must(os.Mkdir(c.DataDir(name), 0o700))
	c.chownToPostgres(c.DataDir(name))
}

// postgresUser returns the system user of PostgreSQL, which is the test's own user unless that is root.
func (c *Cluster) postgresUser() sysuser.User {
	c.t.Helper()
	as, err := sysuser.LookUp("")
	c.must(err)
	return as
}

func (c *Cluster) chownToPostgres(path string) {
	c.t.Helper()
	as := c.postgresUser()
	c.must(os.Chown(path, int(as.UID), int(as.GID)))
}

// MountSmallDisk mounts a 256 MB tmpfs on the state directory of a node that has never started. It requires root.
func (c *Cluster) MountSmallDisk(name string) {
	c.t.Helper()
	c.must(os.MkdirAll(c.StateDir(name), 0o755))
	c.must(unix.Mount("ram-test", c.StateDir(name), "tmpfs", 0, "size=256m,mode=0755"))
}

// FillDisk writes to path until its file system is full. It returns any error other than ENOSPC.
func FillDisk(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	zeros := make([]byte, 1<<20)
	for size := len(zeros); size > 0; {
		if _, err = file.Write(zeros[:size]); err != nil {
			size /= 2
		}
	}
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return err
}

// UnmountBelow unmounts all file systems below dir.
func UnmountBelow(dir string) {
	mounts, _ := procfs.GetMounts()
	for _, mount := range slices.Backward(mounts) {
		if strings.HasPrefix(mount.MountPoint, dir+"/") {
			_ = unix.Unmount(mount.MountPoint, unix.MNT_DETACH)
		}
	}
}
