package settings

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkLowered lowers max_connections. A standby may use the lower value only after it has replayed the primary's
// change. If it were restarted with that value earlier, it could not start.
func checkLowered(t *testing.T, c *cluster.Cluster, spec, before, after string) {
	t.Helper()
	c.Exec("b", "SELECT pg_wal_replay_pause()::text")
	c.TryApply(spec, "--detach")
	c.Until("the plan shows that b must replay first", func() bool {
		return slices.ContainsFunc(c.Plan("").Steps, func(s planner.Step) bool {
			return s.Node == "b" && strings.Contains(s.WaitingFor, "replay the WAL in which primary a lowered these settings")
		})
	})
	if got := c.Query("a", "SHOW max_connections"); got[0] != after {
		t.Errorf("the primary has max_connections = %s, want the lowered value", got)
	}
	if got := c.Query("b", "SHOW max_connections"); got[0] != before {
		t.Errorf("b, which has not replayed the change, has max_connections = %s, want the old value", got)
	}
	c.Exec("b", "SELECT pg_wal_replay_resume()::text")
	c.CheckHealthy()
	if got := c.Query("b", "SHOW max_connections"); got[0] != after {
		t.Errorf("b has max_connections = %s after replay, want the lowered value", got)
	}
}
