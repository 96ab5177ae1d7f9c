package membership

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// checkNoDataDir checks that no data directory is created on a node. It watches for two reconciliation intervals.
func checkNoDataDir(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	for range 25 {
		if _, err := os.Stat(c.DataDir(node)); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("node %s has an unexpected data directory (%v)\n%s", node, err, c.Dump())
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func moveAway(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	if err := os.Rename(c.DataDir(node), c.DataDir(node)+"-elsewhere"); err != nil {
		t.Fatal(err)
	}
}

func TestNoInitdbWhereAnExistingServerWas(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	c.Start("a", "b", "c")
	c.AwaitFormed()

	c.Part("the first spec is rejected, and nothing happens when the directory is emptied", func(t *testing.T) {
		c.InitForeign("a")
		r := c.TryApply("")
		if r.Code != 1 || !strings.Contains(r.Stdout, "Rejected:") ||
			!strings.Contains(r.Stdout, "already holds a PostgreSQL cluster") {
			t.Errorf("apply: %s", r)
		}
		moveAway(t, c, "a")
		checkNoDataDir(t, c, "a")
		if s, _ := c.Status(); s.Revision != 0 {
			t.Errorf("revision %d was applied", s.Revision)
		}
		c.Apply("")
		c.CheckHealthy()
	})
	c.Part("a joining node with an occupied directory gets no data until the next apply", func(t *testing.T) {
		c.InitForeign("d")
		four := cluster.ThreeNodes.With("d").String()
		c.Apply(four, "--detach")
		c.Start("d")
		c.Await("the blocker is reported",
			cluster.Blocked("node d", "already holds a PostgreSQL cluster", "run ramctrl apply"))
		moveAway(t, c, "d")
		c.Await("the blocker is reported", cluster.Blocked("node d", "it is now free: run ramctrl apply"))
		checkNoDataDir(t, c, "d")
		c.Apply(four)
		c.CheckHealthy()
	})
}

func TestPreseededStandbyIsUsed(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	c.Write()
	c.CloneManually("a", "d")
	c.Mark("d")
	c.PgCtl("d", "start", "-w", "-l", filepath.Join(c.DataDir("d"), "manual.log"), "-o",
		"-c listen_addresses="+c.Host("d")+" -c unix_socket_directories="+c.DataDir("d"))
	c.Apply(cluster.ThreeNodes.With("d").String(), "--detach")
	c.Start("d")
	c.Await("node d runs", cluster.NodeInState("d", status.NodeRunning))
	c.CheckHealthy()
	c.CheckMark("d")
	c.Part("a snapshot that replaces a node's data is used too", func(t *testing.T) {
		c.CtlOK("pause")
		c.StopPostgres("d")
		moveAway(t, c, "d")
		// The comparison needs the WAL since the snapshot's checkpoint, so that must be within the WAL that d's slot keeps.
		c.Exec("a", "CHECKPOINT")
		c.Snapshot("a", "d")
		c.Mark("d")
		c.Start("d")
		var plan string
		c.Until("the plan shows the pre-seeded directory", func() bool {
			plan = c.Ctl("plan", c.SpecFile("d")).Stdout
			return strings.Contains(plan, "start PostgreSQL on node d with its pre-seeded data directory") &&
				strings.Contains(plan, "ramd first compares its WAL with that of node a")
		})
		t.Log(plan)
		c.CtlOK("resume")
		c.CheckHealthy()
		c.CheckMark("d")
	})
}
