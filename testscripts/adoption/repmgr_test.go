package adoption

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestRepmgrClusterIsAdopted(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	all := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}}
	c := cluster.New(t, all.WithDefaults().String())
	repmgr := c.StartRepmgr("a", "b")
	imported := c.CtlOK("import", fmt.Sprintf("host=%s user=repmgr dbname=postgres", c.Host("b")), "--name", cluster.Name)
	witness := fmt.Sprintf("  node \"w\" {\n    host    = %q\n    witness = true\n  }\n\n", c.Host("w"))
	// Other tests share the machine, so a CPU-starved host must not count as failed.
	spec := strings.Replace(imported, "  bootstrap {\n",
		witness+"  failover {\n    detect = \"3s\"\n    lease  = \"9s\"\n  }\n\n  bootstrap {\n", 1)
	c.SetSpec(spec)
	c.Start("a", "b", "w")
	c.AwaitUnmanaged()
	writer := workload.StartWriter(t, c, "a", "b")

	for _, name := range []string{"a", "b"} {
		stopAsAdvised(t, c, spec, repmgr.PID(name))
		c.Until("repmgrd on node "+name+" has exited", func() bool { return !repmgr.Runs(name) })
	}
	wantChanged := []string{"restart_after_crash"}
	checkImported(t, c, imported, wantChanged, `node "a" {`, `node "b" {`, `shared_preload_libraries = "repmgr"`,
		"Keep the repmgr packages installed")
	c.Apply(spec)
	c.CheckHealthy()
	writer.End()
	writer.CheckPause(t)
	writer.CheckLedger(t, c, "a", "b")
	awaitSlotsDropped(c, "a", "repmgr")
	c.Part("ram fails over", func(t *testing.T) {
		c.KillTree("a") // without concurrent writes, because replication is still asynchronous
		c.AwaitPrimary("b")
		c.Start("a")
		c.CheckHealthy()
		writer.Start(t, "SELECT")
		writer.End()
		writer.CheckLedger(t, c, "a", "b")
		var acted int
		const query = "SELECT count(*) FROM repmgr.events WHERE event LIKE '%promote%' OR event LIKE '%follow%'"
		if err := c.ConnectTo("b", "repmgr").QueryRow(t.Context(), query).Scan(&acted); err != nil || acted > 0 {
			t.Errorf("repmgr recorded %d promote or follow events: %v", acted, err)
		}
	})
}
