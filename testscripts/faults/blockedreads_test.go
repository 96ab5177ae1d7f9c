package faults

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkedFacts shows, for each periodic check of a primary, whether a report has its result.
var checkedFacts = map[string]func(r state.Report) bool{
	"the diagnostics":    func(r state.Report) bool { return r.Diagnostics != nil && r.Diagnostics.Error == "" },
	"the databases":      func(r state.Report) bool { return r.Databases != nil && r.Databases.Error == "" },
	"the required roles": func(r state.Report) bool { return r.SuperuserRole != "" },
	"the certificate":    func(r state.Report) bool { return r.TLSVerified },
	"the file systems":   func(r state.Report) bool { return len(r.FileSystems) > 0 && r.FreeSpace > 0 },
	"the backlog":        func(r state.Report) bool { return r.Archive != nil },
	"the survey":         func(r state.Report) bool { return len(r.Surveys) > 0 },
}

// TestFaultsDisksBlockReads suspends the process behind the file systems of the data directories, as if an NFS server
// had paused. Unlike fsfreeze, that also blocks lookups, listings and statfs.
func TestFaultsDisksBlockReads(t *testing.T) {
	cluster.NeedPrograms(t, "bindfs")
	_, url := cluster.EmptyRepository(t)
	s := threeNodes
	s.Cluster = cluster.RepositoryAt(url) + "archive {\n  repository = \"main\"\n}\n"
	c := parallel(t, s, Timing{Detect: 3 * time.Second, Lease: 6 * time.Second})
	disks := c.mountSuspendableDisks()
	c.Form()
	balancer := c.newClient("balancer", 201)
	defer balancer.Close()

	c.Part("all disks hang, and the primary keeps its sessions and unlogged rows", func(t *testing.T) {
		primary := c.awaitStablePrimary()
		c.awaitCheckedFacts(primary)
		c.Exec(primary, "CREATE UNLOGGED TABLE scratch AS SELECT 1 AS number")
		session := c.Connect(primary)
		w := c.StartWriter(longTimeout)
		c.AwaitAcknowledged(w, 20)
		before := c.LastEvent()

		resume := disks.suspend(c.Nodes()...)
		defer resume()
		for end := time.Now().Add(4 * c.timing.Lease); time.Now().Before(end); time.Sleep(time.Second) {
			for _, node := range c.Nodes() {
				if _, err := balancer.get(c, node, "8080/primary"); err != nil {
					t.Fatalf("the health check of node %s has no response: %v", node, err)
				}
			}
		}
		c.Until("the report of the primary names the hang", func() bool { return c.reportsHang(primary) })
		resume()

		c.AwaitAcknowledged(w, 20)
		time.Sleep(2 * c.timing.Lease) // a decision that was only postponed would take effect in this time
		c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
		c.checkNewPrimaries(before, 0)
		var rows int
		if err := session.QueryRow(t.Context(), "SELECT count(*) FROM scratch").Scan(&rows); err != nil || rows != 1 {
			t.Errorf("the earlier session finds %d unlogged rows and the error %v, want 1 row\n%s", rows, err, c.Dump())
		}
		c.awaitCheckedFacts(primary)
	})
	c.Part("only the disk of the primary hangs, and it is replaced", func(*testing.T) {
		old := c.awaitStablePrimary()
		w := c.StartWriter(Pace{})
		c.AwaitAcknowledged(w, 20)
		resume := disks.suspend(old)
		defer resume()
		primary := c.AwaitNewPrimary(old)
		c.AwaitAcknowledged(w, 20)
		resume()
		c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
		c.awaitCheckedFacts(primary)
	})
	c.Part("ramd stops although the disks hang", func(*testing.T) {
		primary := c.awaitStablePrimary()
		w := c.StartWriter(longTimeout)
		c.AwaitAcknowledged(w, 20)
		resume := disks.suspend(c.Nodes()...)
		defer resume()
		for _, node := range []string{c.Others(primary)[0], primary} {
			c.Until("the report of node "+node+" names the hang", func() bool { return c.reportsHang(node) })
			c.stopRamd(node)
		}
		resume()
		c.Repair()
		c.AwaitAcknowledged(w, 20)
		c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
	})
}

// reportsHang reports whether the agent of a node is waiting for its disks.
func (c *Cluster) reportsHang(node string) bool {
	problem := c.reportOf(node).Problem
	return problem != nil && strings.Contains(problem.Text, "hangs: check the disks")
}

// reportOf returns the current report of a node, or the zero value if its ramd does not respond.
func (c *Cluster) reportOf(node string) state.Report {
	var info struct{ Report state.Report }
	_ = c.Get(node, "/info", &info)
	return info.Report
}

func (c *Cluster) awaitCheckedFacts(primary string) {
	c.T().Helper()
	for name, isIn := range checkedFacts {
		c.Until("node "+primary+" reports "+name, func() bool { return isIn(c.reportOf(primary)) })
	}
}

// suspendableDisks holds the process that serves the DataDisk of each node.
type suspendableDisks map[string]*os.Process

// mountSuspendableDisks puts the data directory of every node on a FUSE file system. It must be called before the first
// process starts.
func (c *Cluster) mountSuspendableDisks() suspendableDisks {
	c.T().Helper()
	disks := suspendableDisks{}
	for _, node := range c.names {
		dir := c.DiskDir(node, DataDisk)
		c.must(os.MkdirAll(dir, 0o755))
		c.must(os.MkdirAll(dir+"-files", 0o755))
		server := exec.Command("bindfs", "-f", dir+"-files", dir)
		// Processes that wait for a suspended file system could not be killed if it outlived the test.
		server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		c.must(server.Start())
		c.T().Cleanup(func() {
			c.Cluster.KillTree(node)
			_ = unix.Unmount(dir, unix.MNT_DETACH)
			_ = server.Process.Kill()
			_ = server.Wait()
		})
		c.Until("the disk of node "+node+" is mounted", func() bool {
			var fs unix.Statfs_t
			return unix.Statfs(dir, &fs) == nil && fs.Type == unix.FUSE_SUPER_MAGIC
		})
		disks[node] = server.Process
	}
	c.useDataDisks()
	return disks
}

// suspend blocks every access to the disks of nodes until resume is called.
func (d suspendableDisks) suspend(nodes ...string) (resume func()) {
	signal := func(s syscall.Signal) {
		for _, node := range nodes {
			_ = d[node].Signal(s) // a server that has exited fails the test in another way
		}
	}
	signal(syscall.SIGSTOP)
	return func() { signal(syscall.SIGCONT) }
}
