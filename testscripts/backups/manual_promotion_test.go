package backups

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// awaitKeptFiles waits until a node reports retained files with known sizes, and returns them.
func awaitKeptFiles(c *cluster.Cluster, name string) []pg.KeptFiles {
	return cluster.NodeStatus(c.Await("node "+name+" reports the files that it keeps", func(s status.Status) error {
		kept := cluster.NodeStatus(s, name).Kept
		if len(kept) == 0 || slices.ContainsFunc(kept, func(k pg.KeptFiles) bool { return k.Size == 0 || k.Temporary }) {
			return fmt.Errorf("%+v", kept)
		}
		return nil
	}), name).Kept
}

// cleanNode deletes a node's retained files with ramctrl, and checks that they are gone.
func cleanNode(t *testing.T, c *cluster.Cluster, name string) {
	t.Helper()
	kept := awaitKeptFiles(c, name)
	shown := c.CtlOK("status")
	for _, k := range kept {
		if !strings.Contains(shown, k.Path+", "+k.Size.Human()) || !strings.Contains(shown, "ramctrl nodes clean "+name) {
			t.Errorf("status does not show %+v:\n%s", k, shown)
		}
	}
	c.CtlOK("nodes", "clean", name, "--auto-approve")
	for _, k := range kept {
		if _, err := os.Stat(k.Path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s still exists: %v", k.Path, err)
		}
	}
	c.Await("the node keeps no more files", func(s status.Status) error {
		if left := cluster.NodeStatus(s, name).Kept; len(left) > 0 {
			return fmt.Errorf("%+v", left)
		}
		return nil
	})
}

// promotedManually manually promotes b during a pause and writes 500 rows to it. No row may be discarded silently: the
// operator chooses the history of a or of b, and ram keeps the files of the other history. The transaction counts are
// lower bounds, because PostgreSQL runs internal transactions too.
func promotedManually(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		c.Exec("a", "CREATE TABLE orders (id int PRIMARY KEY, taken_by text)")
		promote := func(first int) {
			c.AwaitConverged()
			c.Until("b has the table", func() bool {
				return c.Query("b", "SELECT (to_regclass('orders') IS NOT NULL)::text")[0] == "true"
			})
			c.CtlOK("pause")
			c.PgCtl("b", "promote")
			session := c.Session("b")
			defer session.Close()
			for id := range 500 {
				session.Query("INSERT INTO orders VALUES ($1::int, 'b')", first+id)
			}
			c.Exec("a", fmt.Sprintf("INSERT INTO orders VALUES (%d, 'a')", first))
			c.Await("status reports the writes to b", func(s status.Status) error {
				if w := cluster.NodeStatus(s, "b").ManualPromotion; w == nil || w.Transactions < 500 {
					return fmt.Errorf("promoted manually: %v", w)
				}
				return nil
			})
			if err := c.Ctl("resume").FailedWith("Node b was promoted manually"); err != nil {
				t.Error(err)
			}
			c.CtlOK("resume", "--primary", "a")
			c.Await("b is stopped, and the choices are shown", func(s status.Status) error {
				n, suggestsReinit := cluster.NodeStatus(s, "b"), func(o planner.Blocker) bool {
					return strings.Contains(o.Reason, "ramctrl nodes reinit b")
				}
				if n.State != status.NodeStopped || !strings.Contains(n.Reason, "it was promoted manually") ||
					!slices.ContainsFunc(s.Blocked, suggestsReinit) {
					return fmt.Errorf("node b is %s: %s; %+v", n.State, n.Reason, s.Blocked)
				}
				return nil
			})
		}
		checkRows := func(ids, writer string, want string) {
			t.Helper()
			for _, name := range []string{"a", "b"} {
				got := c.Query(name, "SELECT count(*)::text FROM orders WHERE id "+ids+" AND taken_by = '"+writer+"'")
				if !slices.Equal(got, []string{want}) {
					t.Errorf("node %s has %s rows of %s, want %s", name, got, writer, want)
				}
			}
		}

		promote(1)
		seq := c.LastEvent()
		output := c.CtlOK("failover", "--to", "b", "--accept-data-loss", "--auto-approve")
		if !strings.Contains(output, "written to node a since node b was promoted manually") {
			t.Errorf("failover does not show the data loss:\n%s", output)
		}
		c.CheckHealthy()
		if now := c.Primary(); now != "b" {
			t.Fatalf("the primary is %s, want b", now)
		}
		checkRows("<= 500", "b", "500")
		checkRows("<= 500", "a", "0")
		if kept := awaitKeptFiles(c, "a"); len(kept) != 1 || kept[0].WAL == nil || kept[0].WAL.Transactions < 1 {
			t.Errorf("the later writes of a were not kept: %+v", kept)
		}
		c.AwaitEvent(seq, "a", "has moved aside", "transaction")
		cleanNode(t, c, "a")

		c.CtlOK("switchover", "--to", "a", "--auto-approve")
		c.CheckHealthy()
		if kept := c.SiblingDirs("b"); len(kept) > 0 {
			t.Errorf("nothing was lost, but b keeps %q", kept)
		}
		promote(1000)
		c.CtlOK("reinit", "b", "--auto-approve")
		c.CheckHealthy()
		checkRows(">= 1000", "b", "0")
		checkRows(">= 1000", "a", "1")
		if kept := awaitKeptFiles(c, "b"); len(kept) != 1 || kept[0].WAL == nil || kept[0].WAL.Transactions < 500 {
			t.Errorf("the data directory of b is not kept: %+v", kept)
		}
		rows := c.SingleUser("b", awaitKeptFiles(c, "b")[0].Path,
			"SELECT count(*) AS n FROM orders WHERE id >= 1000 AND taken_by = 'b'")
		if !strings.Contains(rows, `n = "500"`) {
			t.Errorf("the rows cannot be read from the kept directory:\n%s", rows)
		}
		cleanNode(t, c, "b")
	}
}
