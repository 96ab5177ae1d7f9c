package cluster

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// A Condition returns nil if a status satisfies it, and otherwise an error that describes what is missing.
type Condition func(s status.Status) error

// SetTimeout replaces the constant Timeout for Await, Until and Ctl.
func (c *Cluster) SetTimeout(timeout time.Duration) { c.timeout = timeout }

// Timeout returns the limit of Await, Until and Ctl.
func (c *Cluster) Timeout() time.Duration {
	if c.timeout == 0 {
		return Timeout
	}
	return c.timeout
}

// Await waits until the cluster status satisfies condition, and returns that status. After Timeout it fails the test
// with a dump of the cluster.
func (c *Cluster) Await(description string, condition Condition) status.Status {
	c.t.Helper()
	return c.AwaitFor(description, c.Timeout(), condition)
}

// AwaitFor is like Await, with an explicit timeout.
func (c *Cluster) AwaitFor(description string, timeout time.Duration, condition Condition) status.Status {
	c.t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		missing := errors.New("no ramd returns a status")
		s, ok := c.Status()
		if ok {
			missing = condition(s)
		}
		if missing == nil {
			return s
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out after %s waiting until %s: %v\n%s", timeout, description, missing, c.Dump())
		}
		time.Sleep(c.pollInterval)
	}
}

// SetPollInterval sets the interval at which Await and its variants request the status. The default is 100 ms.
func (c *Cluster) SetPollInterval(interval time.Duration) { c.pollInterval = interval }

// Barrier waits until the given nodes, or else all members, have reported an observation that began after the call and
// under their latest assignment. A node makes no observation during an action, such as a clone.
func (c *Cluster) Barrier(nodes ...string) {
	c.t.Helper()
	c.Await("the nodes have observed their hosts", func(status.Status) error {
		var response struct{ Nodes map[string]state.Freshness }
		if err := c.getAny("/barrier", &response); err != nil {
			return err
		}
		for name, freshness := range response.Nodes {
			if awaited := len(nodes) == 0 || slices.Contains(nodes, name); awaited && freshness != state.Current {
				return fmt.Errorf("the observation of node %s is %s", name, freshness)
			}
		}
		return nil
	})
}

// AwaitReported is like Await, but accepts only a status for which every node has observed its host after the call.
func (c *Cluster) AwaitReported(description string, condition Condition) status.Status {
	c.t.Helper()
	c.Barrier()
	return c.Await(description, func(s status.Status) error {
		for _, n := range s.Nodes {
			if n.LastSeen < 0 { // it is joining, or the leader has changed
				return fmt.Errorf("node %s has not reported", n.Name)
			}
		}
		return condition(s)
	})
}

// Until polls condition until it returns true. After Timeout it fails the test with description and a dump of the
// cluster.
func (c *Cluster) Until(description string, condition func() bool) {
	c.t.Helper()
	c.UntilFor(description, c.Timeout(), condition)
}

// UntilFor is like Until, with an explicit timeout.
func (c *Cluster) UntilFor(description string, timeout time.Duration, condition func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(timeout)
	for !condition() {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out after %s waiting until %s\n%s", timeout, description, c.Dump())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// AwaitFormed waits until the ramds have formed their Raft group. Before the first spec, it also waits for a report
// from each running member, because a plan checks only the hosts that have reported.
func (c *Cluster) AwaitFormed() {
	c.t.Helper()
	c.Await("the cluster is formed", func(s status.Status) error {
		if s.Cluster == "" || s.Raft.Leader == "" {
			return errors.New("there is no leader")
		}
		for _, n := range s.Nodes {
			if s.Revision == 0 && n.LastSeen < 0 && c.nodes[n.Name].runs() {
				return fmt.Errorf("node %s has not reported", n.Name)
			}
		}
		return nil
	})
}

// AwaitChosenPrimary waits until the cluster state names a primary other than old, and returns it. Its server may be
// stopped, or still be a standby.
func (c *Cluster) AwaitChosenPrimary(old string) string {
	c.t.Helper()
	return c.Await(fmt.Sprintf("a primary other than %q is chosen", old), func(s status.Status) error {
		if s.Primary == "" || s.Primary == old {
			return fmt.Errorf("the primary is %q", s.Primary)
		}
		return nil
	}).Primary
}

// AwaitNewPrimary waits until a node other than old is the primary and its server has left recovery, and returns it.
// Commits may still wait for a standby.
func (c *Cluster) AwaitNewPrimary(old string) string {
	c.t.Helper()
	return c.Await(fmt.Sprintf("there is a primary other than %q", old), func(s status.Status) error {
		if s.Primary == "" || s.Primary == old {
			return fmt.Errorf("the primary is %q", s.Primary)
		}
		return primaryIsPromoted(s)
	}).Primary
}

// AwaitPrimary is like AwaitNewPrimary, but waits for the given node.
func (c *Cluster) AwaitPrimary(node string) {
	c.t.Helper()
	c.Await("node "+node+" is the primary", func(s status.Status) error {
		if s.Primary != node {
			return fmt.Errorf("the primary is %q", s.Primary)
		}
		return primaryIsPromoted(s)
	})
}

// primaryIsPromoted is the Condition that the primary reports a running server that is not in recovery.
func primaryIsPromoted(s status.Status) error {
	if n := NodeStatus(s, s.Primary); n.Role != state.RolePrimary {
		return fmt.Errorf("the server of primary %s is %s, with the role %q", s.Primary, n.State, n.Role)
	}
	return nil
}

// AwaitToken waits until a node has joined and received the cluster state, which includes the admin token.
func (c *Cluster) AwaitToken(node string) {
	c.t.Helper()
	c.Until("node "+node+" has the admin token", func() bool {
		_, err := os.Stat(c.TokenFile(node))
		return err == nil
	})
}

// AwaitConverged waits until the cluster matches its spec and no work remains. The returned status is based on
// observations that began after the call.
func (c *Cluster) AwaitConverged() status.Status {
	c.t.Helper()
	return c.AwaitReported("the cluster converges", Converged)
}

// Converged is the condition of AwaitConverged.
func Converged(s status.Status) error {
	switch {
	case !s.Raft.HasQuorum:
		return errors.New("no quorum")
	case !s.Converged:
		return errors.New("not converged")
	case s.Run != 0:
		return fmt.Errorf("run %d is in progress", s.Run)
	}
	return nil
}

// Blocked returns a Condition that holds if the plan is blocked for a reason that contains all of parts.
func Blocked(parts ...string) Condition {
	return func(s status.Status) error {
		var reasons []string
		for _, b := range s.Blocked {
			if containsAll(b.Reason, parts) {
				return nil
			}
			reasons = append(reasons, b.Reason)
		}
		return fmt.Errorf("no reason for blocking contains %q: %q", parts, reasons)
	}
}

func containsAll(s string, parts []string) bool {
	for _, part := range parts {
		if !strings.Contains(s, part) {
			return false
		}
	}
	return true
}

// Dump returns diagnostics for a failed test: the status, the spec, recent events, log tails and the process list.
func (c *Cluster) Dump() string {
	var b strings.Builder
	fmt.Fprintf(&b, "--- status\n%s", c.Ctl("status"))
	fmt.Fprintf(&b, "--- spec\n%s--- events\n", c.spec)
	events := c.Events()
	for _, e := range events[max(0, len(events)-60):] {
		fmt.Fprintf(&b, "%5d %s %s %s: %s\n", e.Seq, e.At.Format("15:04:05.000"), e.Severity, e.Message, e.Reason)
	}
	b.WriteString(c.tails(c.hosts...))
	fmt.Fprintf(&b, "--- processes\n%s", describeProcesses(c.network.Processes()))
	return b.String()
}

// tails returns the last lines of the nodes' logs.
func (c *Cluster) tails(names ...string) string {
	var b strings.Builder
	for _, name := range names {
		process := "not running"
		if c.nodes[name].runs() {
			process = "running"
		}
		fmt.Fprintf(&b, "--- ramd of %s (%s)\n%s", name, process, Tail(c.LogFile(name), 40))
		fmt.Fprintf(&b, "--- PostgreSQL of %s\n%s", name, Tail(c.StateDir(name)+"/postgresql.log", 20))
	}
	return b.String()
}

// Log returns the log of a node's ramd.
func (c *Cluster) Log(node string) string {
	c.t.Helper()
	text, err := os.ReadFile(c.LogFile(node))
	c.must(err)
	return string(text)
}

// AwaitLog waits until the log of a node's ramd contains text.
func (c *Cluster) AwaitLog(node, text string) {
	c.t.Helper()
	c.Until(fmt.Sprintf("ramd of node %s logs %q", node, text), func() bool {
		return strings.Contains(c.Log(node), text)
	})
}

// AwaitLogMatch waits until any ramd logs a line that matches pattern after mark, a result of MarkLogs. It returns the
// node and the last submatch. It polls every 2 ms, so that a test can inject a fault right after the line is logged.
func (c *Cluster) AwaitLogMatch(mark map[string]int, pattern *regexp.Regexp) (node, group string) {
	c.t.Helper()
	deadline := time.Now().Add(Timeout)
	for time.Now().Before(deadline) {
		for _, name := range c.hosts {
			text, _ := os.ReadFile(c.LogFile(name))
			if found := pattern.FindSubmatch(text[min(mark[name], len(text)):]); found != nil {
				return name, string(found[len(found)-1])
			}
		}
		time.Sleep(2 * time.Millisecond)
	}
	c.t.Fatalf("no ramd logged %s\n%s", pattern, c.Dump())
	return "", ""
}

// MarkLogs returns the current log size of each node, in bytes.
func (c *Cluster) MarkLogs() map[string]int {
	mark := map[string]int{}
	for _, name := range c.hosts {
		text, _ := os.ReadFile(c.LogFile(name))
		mark[name] = len(text)
	}
	return mark
}
