package maintenance

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A previous primary would keep the slot pg_conflict_detection, whose xmin reaches the new primary as standby feedback.
func TestSwitchoverWithRetainedDeadTuples(t *testing.T) {
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b"}}.OnMajor(t, 19)
	s.Parameters, s.Cluster = "hot_standby_feedback = true\nwal_receiver_status_interval = \"1s\"", "replication { drop_undeclared_slots = true }"
	c := cluster.NewHealthy(t, s)
	hasSlot := func(node string) bool {
		return len(c.Query(node, "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name = 'pg_conflict_detection'")) > 0
	}
	c.Exec("a", "CREATE SUBSCRIPTION s CONNECTION 'dbname=no_such' PUBLICATION p "+
		"WITH (connect = false, slot_name = NONE, retain_dead_tuples = true)")
	c.Until("the primary has the slot", func() bool { return hasSlot("a") })

	c.CtlOK("switchover", "--to", "b", "--auto-approve", "--detach")
	c.AwaitPrimary("b")
	c.AwaitUpstream("b", "a")
	if hasSlot("a") {
		t.Fatal("the previous primary has kept the slot")
	}
	c.Until("the new primary has the slot", func() bool { return hasSlot("b") })
	c.CheckHealthy()
	if slots := cluster.NodeStatus(c.AwaitConverged(), "b").UndeclaredSlots; len(slots) > 0 {
		t.Errorf("PostgreSQL's own slot is shown as undeclared: %v", slots)
	}

	xid := c.Query("b", "SELECT pg_current_xact_id()::text")[0]
	c.Until("the feedback of the previous primary has advanced", func() bool {
		const query = "SELECT (age(xmin) < age($1::text::xid))::text FROM pg_replication_slots WHERE slot_name = 'ram_a' AND xmin IS NOT NULL"
		return slices.Contains(c.Query("b", query, xid), "true")
	})
}
