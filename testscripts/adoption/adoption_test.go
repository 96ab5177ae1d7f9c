package adoption

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// awaitSlotsDropped waits until a node has no replication slot whose name begins with prefix.
func awaitSlotsDropped(c *cluster.Cluster, node, prefix string) {
	c.T().Helper()
	c.Until("node "+node+" has dropped the previous slots "+prefix+"*", func() bool {
		return len(c.Query(node, "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name LIKE '"+prefix+"%'")) == 0
	})
}

// existing returns a spec that adopts existing servers, with the pg_hba.conf lines that their clients need.
func existing(c *cluster.Cluster, s cluster.Spec, from string) string {
	s.Postgres += "    hba = [\"host all all 127.0.0.0/8 trust\", \"host replication all 127.0.0.0/8 trust\"]\n"
	s.Cluster += fmt.Sprintf("  bootstrap {\n    existing {\n      system_identifier = %q\n    }\n  }\n", c.SystemID(from))
	return s.String()
}

func TestRunningServerIsAdopted(t *testing.T) {
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, one.WithDefaults().String())
	c.InitUnmanaged("a")
	spec := existing(c, one, "a")
	c.SetSpec(spec)
	c.Start("a")
	c.AwaitFormed()

	checkRunsWithoutRamd(t, c, "a")
	before := c.Postmaster("a")
	plan := c.CtlOK("plan", c.SpecFile("a"))
	for _, part := range []string{
		"adopt PostgreSQL on node a", "work_mem", `"7MB" -> "4MB"`, "postgresql.auto.conf",
		"before-ram", "interrupts: writes",
	} {
		if !strings.Contains(plan, part) {
			t.Errorf("%q is not in the plan:\n%s", part, plan)
		}
	}
	writer := workload.StartWriter(t, c, "a")
	c.Apply(spec)
	c.CheckHealthy()
	writer.End()
	writer.CheckLedger(t, c, "a")
	writer.CheckPause(t)
	if c.Postmaster("a") == before {
		t.Error("the server was not restarted")
	}
	kept, err := os.ReadFile(filepath.Join(c.StateDir("a"), "before-ram", "postgresql.auto.conf"))
	if err != nil || !strings.Contains(string(kept), "7MB") {
		t.Errorf("the original configuration was not saved: %q, %v", kept, err)
	}
	c.Part("the plan no longer advises starting the server without ram", func(t *testing.T) {
		c.CtlOK("pause")
		c.PgCtl("a", "stop", "-w", "-m", "fast")
		if plan := c.CtlOK("plan", c.SpecFile("a")); strings.Contains(plan, "as you did before") {
			t.Errorf("the plan advises starting the server as before the adoption:\n%s", plan)
		}
		c.CtlOK("resume")
		c.CheckHealthy()
	})
}

func TestExistingClusterIsAdopted(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	c.InitUnmanaged("a")
	for _, name := range []string{"b", "c"} {
		c.CloneUnmanaged("a", name)
	}
	c.SQLUnmanaged("a", "postgres", "ALTER SYSTEM SET synchronous_standby_names = 'walreceiver'")
	c.SQLUnmanaged("a", "postgres", "SELECT pg_reload_conf()")
	spec := existing(c, cluster.ThreeNodes, "a")
	c.SetSpec(spec)
	c.Start("a", "b", "c")
	c.AwaitFormed()
	before := map[string]int{}
	for _, name := range cluster.ThreeNodes.Nodes {
		before[name] = c.Postmaster(name)
		mark := filepath.Join(c.DataDir(name), "of-"+name)
		if err := os.WriteFile(mark, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c.ChownToOwner(name, mark)
	}
	t.Log(c.CtlOK("plan", c.SpecFile("a")))

	writer := workload.StartWriter(t, c, "a", "b", "c")
	c.Apply(spec)
	c.CheckHealthy()
	writer.End()
	writer.CheckLedger(t, c, "a", "b", "c")
	writer.CheckPause(t)
	for _, name := range cluster.ThreeNodes.Nodes {
		if now := c.Postmaster(name); now == before[name] {
			t.Errorf("the server of node %s was not restarted", name)
		}
		if _, err := os.Stat(filepath.Join(c.DataDir(name), "of-"+name)); err != nil {
			t.Errorf("node %s was re-cloned: %v", name, err)
		}
	}
	awaitSlotsDropped(c, "a", "manual")
	c.Part("a failover works", func(t *testing.T) {
		c.KillTree("a")
		c.AwaitNewPrimary("a")
		c.Start("a")
		c.CheckHealthy()
		writer.CheckLedger(t, c, "a", "b", "c")
	})
}

func TestStandbyIsAdoptedAfterItsPrimary(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, one.WithDefaults().String())
	c.InitUnmanaged("a")
	c.CloneUnmanaged("a", "b")
	first, both, all := existing(c, one, "a"), existing(c, one.With("b"), "a"), existing(c, cluster.ThreeNodes, "a")
	c.SetSpec(first)
	c.Start("a")
	c.AwaitUnmanaged()
	if plan := c.CtlOK("plan", c.SpecFile("a")); !strings.Contains(plan, "walreceiver (from a)") {
		t.Errorf("no warning about the standby that is not in the spec:\n%s", plan)
	}
	c.Apply(first)
	c.CheckHealthy()

	c.Write()
	c.Mark("b")
	c.SetSpec(both)
	c.WriteSpec("a", both)
	c.Part("the server is untouched when its node is removed again", func(t *testing.T) {
		setUpstream := func(conninfo string) {
			c.SQLUnmanaged("b", "postgres",
				"ALTER SYSTEM SET primary_conninfo = '"+strings.ReplaceAll(conninfo, "'", "''")+"'")
		}
		conninfo := c.SQLUnmanaged("b", "postgres", "SHOW primary_conninfo")
		setUpstream("host=127.0.0.1 port=1")
		// The standby is reconnecting to its restarted primary, and a reload at that moment may leave it connected.
		c.PgCtl("b", "stop", "-w", "-m", "fast")
		c.StartUnmanaged("b")
		before := c.Postmaster("b")
		c.Start("b") // not earlier, or its first report could show a standby that replicates
		c.Apply(both, "--detach")
		c.Await("the reason is reported", cluster.Blocked("node b", "is not replicating from this cluster"))
		c.Apply(first)
		c.AwaitLog("b", "this node waits to be added to the cluster again")
		c.CheckMark("b")
		if c.Postmaster("b") != before {
			t.Error("the server was stopped")
		}
		setUpstream(strings.Join(conninfo, " "))
		c.SQLUnmanaged("b", "postgres", "SELECT pg_reload_conf()")
	})
	c.SetSpec(all)
	c.Start("c")
	c.WriteSpec("a", all)
	t.Log(c.CtlOK("plan", c.SpecFile("a")))
	c.Apply(all)
	c.CheckHealthy()
	if s := c.AwaitConverged(); len(s.Nodes) != 3 || s.Primary != "a" {
		t.Errorf("%d nodes with the primary %s, want 3 nodes with the primary a", len(s.Nodes), s.Primary)
	}
	c.CheckMark("b")
	awaitSlotsDropped(c, "a", "manual")
}
