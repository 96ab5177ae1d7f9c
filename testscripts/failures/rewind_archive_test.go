package failures

import (
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The old primary has its own version of the segment with the switchpoint, and only the archive has the right one.
func TestRewoundNodeGetsTheNewTimelineFromTheArchive(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.Spec{
		Nodes: cluster.ABC, AutoFailover: true,
		Cluster: cluster.RepositoryAt(url) + "archive {\n  repository = \"main\"\n}\n",
	})
	old := c.Primary()
	c.Exec(old, "CHECKPOINT")
	c.Write()
	c.WriteUnreplicated(old)
	c.KillTree(old)
	primary := c.AwaitNewPrimary(old)
	c.Write()
	first := c.Query(primary, "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	c.ArchiveWAL()
	c.Until("the primary has removed "+first, func() bool {
		c.Exec(primary, "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn())::text "+
			"FROM pg_replication_slots WHERE NOT active")
		c.Exec(primary, "CHECKPOINT")
		return len(c.Query(primary, "SELECT name FROM pg_ls_waldir() WHERE name = $1", first)) == 0
	})

	logged := len(c.Log(old))
	c.Start(old)
	c.AwaitConverged()
	c.CheckHealthy()
	if cluster.ActionPattern("clone").MatchString(c.Log(old)[logged:]) {
		t.Errorf("node %s was cloned\n%s", old, c.Dump())
	}
}
