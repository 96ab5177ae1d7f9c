package failures

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// overflow begins a transaction with 100 subtransactions, and leaves it open.
const overflow = `BEGIN; DO $$ BEGIN FOR i IN 1..100 LOOP
  BEGIN INSERT INTO unfinished VALUES (i); EXCEPTION WHEN others THEN NULL; END;
END LOOP; END $$`

// A standby that starts during such a transaction replicates, but accepts no connections.
func TestFailoverToAStandbyThatAwaitsASnapshot(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	primary := c.Primary()
	standbys := cluster.Except(cluster.ABC, primary)
	c.Exec(primary, "CREATE TABLE unfinished (n int)")
	if _, err := c.Connect(primary).Exec(t.Context(), overflow); err != nil {
		t.Fatal(err)
	}
	c.Exec(primary, "CHECKPOINT")
	end := c.Query(primary, "SELECT pg_current_wal_flush_lsn()::text")[0]
	for _, name := range standbys {
		c.Until("the standby has replayed the checkpoint", func() bool {
			return c.Query(name, "SELECT (pg_last_wal_replay_lsn() >= $1::text::pg_lsn)::text", end)[0] == "true"
		})
		c.Exec(name, "CHECKPOINT")
		c.KillTree(name)
		c.Start(name)
		c.Await("the standby confirms commits without accepting connections", func(s status.Status) error {
			const confirms = "SELECT count(*)::text FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"
			n := cluster.NodeStatus(s, name)
			if n.State != status.NodeStarting || c.Query(primary, confirms)[0] == "0" {
				return fmt.Errorf("%+v", n)
			}
			return nil
		})
	}
	commitRows(c, primary, "acknowledged")
	c.Part("the status names the cause", func(t *testing.T) {
		c.Await("both standbys replicate", func(s status.Status) error {
			for _, name := range standbys {
				if n := cluster.NodeStatus(s, name); !strings.Contains(n.Reason, "64 subtransactions") {
					return fmt.Errorf("%+v", n)
				}
			}
			return nil
		})
	})
	c.KillTree(primary)
	c.AwaitNewPrimary(primary)
	checkRowsOnPrimary(t, c, "acknowledged")
	c.Write()
	c.Start(primary)
	c.CheckHealthy()
}
