package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Snapshot is a copy of all directories of one node, including Raft's and PostgreSQL's.
type Snapshot struct {
	c         *Cluster
	node, dir string
}

// TakeSnapshot copies the directories of a node. Its processes are suspended meanwhile, so that the copy is that of one
// moment.
func (c *Cluster) TakeSnapshot(node string) Snapshot {
	c.t.Helper()
	dir, err := os.MkdirTemp(c.dir, "snapshot-")
	c.must(err)
	signal := func(sig syscall.Signal) {
		for range 2 { // the second pass finds the processes that were forked during the first
			for _, p := range c.Processes(node) {
				_ = syscall.Kill(p.PID, sig)
			}
		}
	}
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	entries, err := os.ReadDir(c.Dir(node))
	c.must(err)
	for _, e := range entries {
		if e.IsDir() {
			c.copyTree(filepath.Join(c.Dir(node), e.Name()), dir)
		}
	}
	return Snapshot{c, node, dir}
}

// Restore returns the directories of the node to the snapshot, and deletes the snapshot. The node must have no processes.
func (s Snapshot) Restore() {
	c := s.c
	c.t.Helper()
	c.CheckNoProcess(s.node)
	saved, err := os.ReadDir(s.dir)
	c.must(err)
	for _, e := range saved {
		dir := filepath.Join(c.Dir(s.node), e.Name()) // may be a mount point
		present, err := os.ReadDir(dir)
		c.must(err)
		for _, file := range present {
			c.must(os.RemoveAll(filepath.Join(dir, file.Name())))
		}
		c.copyTree(filepath.Join(s.dir, e.Name())+"/.", dir)
	}
	c.must(os.RemoveAll(s.dir))
}

// copyTree copies files with their owners and modes.
func (c *Cluster) copyTree(from, to string) {
	c.t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		c.t.Fatalf("copy %s: %v: %s", from, err, out)
	}
}
