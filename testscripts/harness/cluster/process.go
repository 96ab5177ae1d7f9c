package cluster

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/guard"
)

// Process is one process of a cluster.
type Process struct {
	PID, Parent int
	// State is the letter in /proc/PID/stat, such as "S" for sleeping and "T" for stopped.
	State   string
	Command string
}

// String formats the process for failure messages.
func (p Process) String() string {
	return fmt.Sprintf("%d (child of %d, %s) %s", p.PID, p.Parent, p.State, p.Command)
}

// processesBelow returns the processes that belong to dir. A process belongs to dir if its command line contains a path
// below dir, if it runs in a data directory below dir, or if its parent belongs to dir.
func processesBelow(dir string) []Process {
	all := processTable()
	belongs := map[int]bool{}
	for _, p := range all {
		if strings.Contains(p.Command, dir+"/") {
			belongs[p.PID] = true
		}
	}
	for _, data := range dataDirs(dir) {
		found, _ := guard.Processes(data)
		for _, p := range found {
			belongs[p.PID] = true
		}
	}
	for grew := true; grew; {
		grew = false
		for _, p := range all {
			if belongs[p.Parent] && !belongs[p.PID] {
				belongs[p.PID], grew = true, true
			}
		}
	}
	return slices.DeleteFunc(all, func(p Process) bool { return !belongs[p.PID] || p.PID == os.Getpid() })
}

// dataDirs returns the data directories below dir, including incomplete ones.
func dataDirs(dir string) []string {
	var found []string
	for depth := range 4 {
		pattern := filepath.Join(dir, strings.Repeat("*/", depth), "PG_VERSION")
		files, _ := filepath.Glob(pattern)
		for _, file := range files {
			found = append(found, filepath.Dir(file))
		}
	}
	return found
}

// processTable returns all processes except zombies.
func processTable() []Process {
	procs, _ := procfs.AllProcs()
	var all []Process
	for _, proc := range procs {
		if p, ok := describe(proc); ok {
			all = append(all, p)
		}
	}
	return all
}

// ReadProcess describes a process. It returns false if the process has exited, even if it is still a zombie.
func ReadProcess(pid int) (Process, bool) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return Process{}, false
	}
	return describe(proc)
}

func describe(proc procfs.Proc) (Process, bool) {
	stat, err := proc.Stat()
	if err != nil || stat.State == "Z" || stat.State == "X" {
		return Process{}, false
	}
	args, _ := proc.CmdLine()
	return Process{stat.PID, stat.PPID, stat.State, strings.TrimSpace(strings.Join(args, " "))}, true
}

// killBelow kills the processes that belong to dirs. It suspends them all first, so that none reacts to another's exit,
// and removes their shared memory, as a host crash would.
func killBelow(dirs ...string) {
	defer func() {
		for _, dir := range dirs {
			for _, data := range dataDirs(dir) {
				_ = guard.KillLeftovers(context.Background(), data)
			}
		}
	}()
	for range 200 {
		var found []Process
		for _, dir := range dirs {
			found = append(found, processesBelow(dir)...)
		}
		if len(found) == 0 {
			return
		}
		for _, sig := range []syscall.Signal{unix.SIGSTOP, unix.SIGKILL} {
			for _, p := range found {
				_ = syscall.Kill(p.PID, sig)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Processes returns the processes of a node.
func (c *Cluster) Processes(node string) []Process { return c.network.Processes(node) }

// FindProcess waits for a process of a node whose command line contains all of parts.
func (c *Cluster) FindProcess(node string, parts ...string) Process {
	c.t.Helper()
	var found Process
	c.Until(fmt.Sprintf("node %s has a process with %q", node, parts), func() bool {
		for _, p := range c.Processes(node) {
			if containsAll(p.Command, parts) {
				found = p
				return true
			}
		}
		return false
	})
	return found
}

// CheckNoProcess fails the test if a node still has processes after Timeout.
func (c *Cluster) CheckNoProcess(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		c.Until("all processes of node "+node+" have exited", func() bool { return len(c.Processes(node)) == 0 })
	}
}

func describeProcesses(found []Process) string {
	var b strings.Builder
	for _, p := range found {
		fmt.Fprintf(&b, "  %s\n", p)
	}
	return b.String()
}

// AwaitRenewal waits until the guard of a primary has received a renewal that leaves more than least of its lease.
func (c *Cluster) AwaitRenewal(node string, least time.Duration) {
	c.t.Helper()
	previous := time.Duration(math.MaxInt64)
	c.Until("ramd on node "+node+" renews the lease", func() bool {
		ctx, cancel := c.context(Timeout)
		defer cancel()
		client, err := guard.Connect(ctx, filepath.Join(c.StateDir(node), "guard.sock"))
		if err != nil {
			c.t.Fatalf("the guard of node %s: %v\n%s", node, err, c.Dump())
		}
		defer client.Close()
		lease := client.Last().Lease
		if lease == nil {
			return false
		}
		renewed := lease.Left > max(previous, least)
		previous = lease.Left
		return renewed
	})
}

// CPUTime returns the CPU time that a process has used.
func CPUTime(b *testing.B, pid int) time.Duration {
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil { // the clock that clock_getcpuclockid(3) returns
		b.Fatal(err)
	}
	return time.Duration(used.Nano())
}

// Postmasters returns the postmaster PIDs of the nodes a, b and c, as one value that can be compared.
func (c *Cluster) Postmasters() string {
	return fmt.Sprint(c.Postmaster("a"), c.Postmaster("b"), c.Postmaster("c"))
}

// NodeCPU returns the CPU time of a node's processes and of their children that have exited.
func (c *Cluster) NodeCPU(node string) (used time.Duration) {
	const tick = 10 * time.Millisecond
	for _, p := range c.Processes(node) {
		process, err := procfs.NewProc(p.PID)
		if err != nil {
			continue
		}
		if stat, err := process.Stat(); err == nil {
			used += time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime) * tick
		}
	}
	return used
}
