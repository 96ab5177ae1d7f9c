package adoption

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// The servers have neither checksums nor wal_log_hints, so pg_rewind cannot rewind the old primary.
func TestAdoptionWithSwitchover(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	c.InitUnmanaged("a")
	for _, name := range []string{"b", "c"} {
		c.CloneUnmanaged("a", name)
	}
	spec := strings.Replace(existing(c, cluster.ThreeNodes, "a"), "existing {\n",
		"existing {\n      switchover_to = \"b\"\n", 1)
	c.SetSpec(spec)
	c.Start(cluster.ThreeNodes.Nodes...)
	c.AwaitFormed()
	mark := filepath.Join(c.DataDir("a"), "of-a")
	if err := os.WriteFile(mark, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.ChownToOwner("a", mark)

	writer := workload.StartWriter(t, c, cluster.ThreeNodes.Nodes...)
	original := c.Postmaster("a")
	c.Apply(spec, "--detach")
	c.Until("PostgreSQL on a stops", func() bool { return c.Postmaster("a") != original })
	c.Kill9("a")
	c.Start("a")
	c.CheckHealthy()
	writer.End()
	t.Logf("%d rows, the longest pause was %s", writer.Acknowledged, writer.LongestPause.Round(time.Millisecond))
	if writer.Interruptions == 0 {
		t.Error("the client has written nothing since PostgreSQL on a stopped")
	}
	writer.CheckLedger(t, c, cluster.ThreeNodes.Nodes...)
	if s := c.AwaitConverged(); s.Primary != "b" {
		t.Errorf("the primary is %q, want b:\n%s\n%s", s.Primary, c.CtlOK("explain"), c.CtlOK("events"))
	}
	if _, err := os.Stat(mark); err != nil {
		t.Errorf("the old primary was re-cloned: %v", err)
	}
	awaitSlotsDropped(c, "a", "manual")
}
