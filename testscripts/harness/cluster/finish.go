package cluster

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// KillTree simulates a power failure: it kills all processes of the nodes simultaneously, including ramd, the guard and
// PostgreSQL.
func (c *Cluster) KillTree(names ...string) {
	c.t.Helper()
	for _, name := range names {
		if n := c.nodes[name]; n != nil {
			n.exitExpected = true
		}
	}
	if err := c.network.Kill(names...); err != nil {
		c.t.Error(err)
	}
	for _, name := range names {
		if c.nodes[name] != nil {
			c.AwaitExit(name)
		}
	}
	c.CheckNoProcess(names...)
}

// WriteUnreplicated suspends the WAL senders of a primary, and writes WAL that no standby receives. The caller must then
// kill the server.
func (c *Cluster) WriteUnreplicated(primary string) {
	c.t.Helper()
	conn := c.Connect(primary) // commits must not stall for longer than necessary
	senders, err := Column[int](c, primary, "SELECT pid FROM pg_stat_replication")
	c.must(err)
	for _, pid := range senders {
		c.must(syscall.Kill(pid, syscall.SIGSTOP))
	}
	_, err = conn.Exec(c.t.Context(), "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'test', '')")
	c.must(err)
}

// finish stops the cluster, checks for leftovers, and removes its files.
func (c *Cluster) finish() {
	defer c.release()
	if !c.t.Failed() {
		c.stopGracefully()
		c.checkLogs()
	}
	killBelow(c.dir)
	for _, n := range c.nodes {
		<-n.ended
	}
	if c.t.Failed() {
		Keep(c.dir)
		c.t.Logf("the logs of the cluster are in %s", c.dir)
		return
	}
	UnmountBelow(c.dir)
	if err := os.RemoveAll(c.dir); err != nil {
		c.t.Error(err)
	}
}

// stopGracefully runs "ramd stop --postgres" on every running node, and checks that no process remains. The processes of
// nodes without a running ramd are killed.
func (c *Cluster) stopGracefully() {
	var stopping sync.WaitGroup
	for _, name := range c.Running() {
		c.nodes[name].exitExpected = true
		stopping.Go(func() {
			c.awaitStoppable(name)
			if r := c.Ramd(name, "stop", "--postgres"); r.Code != 0 {
				c.t.Errorf("ramd stop --postgres on node %s:\n%s\n%s", name, r.Stderr, c.tails(name))
			}
		})
	}
	stopped := c.Running()
	stopping.Wait()
	for name, n := range c.nodes {
		if !slices.Contains(stopped, name) {
			_ = c.network.Kill(name) // survivors are reported below
		} else if code := c.AwaitExit(name); code != 0 {
			c.t.Errorf("ramd of node %s exited with code %d\n%s", n.name, code, c.tails(name))
		}
	}
	deadline := time.Now().Add(Timeout)
	left := c.network.Processes()
	for len(left) > 0 && time.Now().Before(deadline) {
		time.Sleep(50 * time.Millisecond)
		left = c.network.Processes()
	}
	if len(left) > 0 {
		c.t.Errorf("processes remain after ramd stop --postgres on every node:\n%s", describeProcesses(left))
	}
}

// awaitStoppable waits until a node's ramd has recorded its process ID, by which "ramd stop" finds it. A test may end
// just after it has started a ramd. If ramd exits or Timeout passes first, "ramd stop" reports the error.
func (c *Cluster) awaitStoppable(name string) {
	n := c.nodes[name]
	clock.PollFor(context.Background(), Timeout, 20*time.Millisecond, func() bool {
		var recorded struct{ PID int }
		text, _ := os.ReadFile(filepath.Join(c.StateDir(name), "ramd.json"))
		_ = json.Unmarshal(text, &recorded) // the file may be missing, blank or incomplete
		return recorded.PID == n.cmd.Process.Pid || !n.runs()
	})
}

var crashed = regexp.MustCompile(`(?m)^(panic: |fatal error: |WARNING: DATA RACE)`)

// checkLogs fails the test if a ramd crashed, reported a data race, or exited unexpectedly.
func (c *Cluster) checkLogs() {
	for name, n := range c.nodes {
		if !n.exitExpected && !n.runs() {
			c.t.Errorf("ramd of node %s exited unexpectedly: %v\n%s", name, n.err, Tail(c.LogFile(name), 30))
		}
		text, err := os.ReadFile(c.LogFile(name))
		if err != nil {
			c.t.Error(err)
		}
		if at := crashed.FindIndex(text); at != nil {
			c.t.Errorf("ramd of node %s:\n%s", name, text[at[0]:min(len(text), at[0]+8000)])
		}
	}
}
