package membership

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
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
	c.Part("a manual copy of a standby starts only without that standby's name and slot", func(t *testing.T) {
		for name, copyTo := range map[string]func(from, to string){"cp": c.Snapshot, "backup": c.CloneManually} {
			copyTo("b", name)
			log, err := c.StartCopy(name)
			if err == nil {
				c.PgCtl(name, "stop", "-m", "immediate")
				t.Fatalf("the copy by %s has started:\n%s", name, log)
			}
			cluster.CheckContains(t, log, "delete the primary_ lines from its ram.conf")
			edited := regexp.MustCompile(`(?m)^primary_.*`).ReplaceAllString(c.ReadData(name, "ram.conf"), "")
			if err := os.WriteFile(filepath.Join(c.DataDir(name), "ram.conf"), []byte(edited), 0o600); err != nil {
				t.Fatal(err)
			}
			if log, err := c.StartCopy(name); err != nil {
				t.Fatalf("the edited copy by %s: %v\n%s", name, err, log)
			}
			c.PgCtl(name, "stop", "-m", "immediate")
		}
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

func TestCopiedDirectoryIsNotUsed(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	c.Write()
	c.Part("a snapshot that replaces a node's data is kept, and replaced on request", func(t *testing.T) {
		c.StopPostgres("c")
		moveAway(t, c, "c")
		c.Snapshot("a", "c")
		c.Mark("c")
		c.Start("c")
		c.Await("the blocker is reported", cluster.Blocked("node c", "no longer uses such copies", "nodes reinit c"))
		c.CheckMark("c")
		c.CtlOK("reinit", "c", "--auto-approve")
		c.CheckHealthy()
		if kept, _ := filepath.Glob(c.DataDir("c") + ".ram-removed-*"); len(kept) != 1 {
			t.Errorf("the copy is kept in %q, want one directory", kept)
		}
	})
	c.Part("a base backup blocks a new node", func(t *testing.T) {
		c.CloneManually("a", "d")
		four := cluster.ThreeNodes.With("d").String()
		c.Apply(four, "--detach")
		c.Start("d")
		c.Await("the blocker is reported", cluster.Blocked("node d", "no longer uses such copies", "move it away"))
		moveAway(t, c, "d")
		c.Await("the path is free", cluster.Blocked("node d", "it is now free"))
		c.Apply(four)
		c.CheckHealthy()
	})
}
