package failures

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// After a failover, the new primary acknowledges a commit, and loses its data directory before the previous primary has
// been rewound.
func TestOnlyThePreviousPrimaryHasData(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	spec := cluster.Spec{
		Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"},
	}.WithBackups(cluster.RepositoryAt(url))
	c := cluster.NewHealthy(t, spec.WithFailover())
	previous := c.Primary()
	newer := cluster.Except([]string{"a", "b"}, previous)[0]
	for range 3 {
		c.Write()
	}
	c.ArchiveWAL()
	c.KillTree(previous)
	c.Await("the other node is the primary", func(s status.Status) error {
		if s.Primary != newer || cluster.NodeStatus(s, newer).Role != state.RolePrimary {
			return fmt.Errorf("the primary is %q", s.Primary)
		}
		return nil
	})
	c.AwaitPrimary(newer)
	c.Exec(newer, "CREATE TABLE lost ()") // without it, the previous primary would return without an operator
	c.KillTree(newer)
	c.WipeData(newer)
	c.Start(previous, newer)
	c.Barrier(previous, newer)

	c.Part("a failover requires the operator to accept the data loss", func(t *testing.T) {
		c.Await("both nodes have reported their data", func(s status.Status) error {
			for _, name := range []string{previous, newer} {
				n := cluster.NodeStatus(s, name)
				if n.State == status.NodeRunning || n.LastSeen < 0 {
					return fmt.Errorf("node %s is %s: %s", name, n.State, n.Reason)
				}
			}
			return nil
		})
		for flag, want := range map[string]string{
			"--auto-approve":     "ramctrl failover --accept-data-loss",
			"--accept-data-loss": "ramctrl failover --accept-data-loss --to " + previous,
		} {
			if r := c.Ctl("failover", "--auto-approve", flag); r.Code != 1 || !strings.Contains(r.Stdout, want) {
				t.Errorf("want %q and exit code 1: %s", want, r)
			}
		}
	})
	c.Part("the old primary continues with its data, and the other node follows", func(t *testing.T) {
		text := c.CtlOK("failover", "--accept-data-loss", "--to", previous, "--auto-approve")
		if !strings.Contains(text, previous) || !strings.Contains(text, "that was written since") {
			t.Errorf("unexpected output of ramctrl failover:\n%s", text)
		}
		c.CheckHealthy()
		if now := c.Primary(); now != previous {
			t.Errorf("the primary is %s, want %s", now, previous)
		}
	})
	// The backup ends at a segment boundary, with no WAL after it yet.
	c.Part("the WAL of the old primary is archived", func(t *testing.T) {
		c.ArchiveWAL()
		c.CtlOK("backup", "verify", c.BackUp())
	})
	c.Part("a later switchover works", func(t *testing.T) {
		c.CtlOK("switchover", "--auto-approve")
		c.CheckHealthy()
	})
}
