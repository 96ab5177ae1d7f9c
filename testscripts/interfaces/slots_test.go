package interfaces

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// declaredSlots declares slots for a backup tool and a logical replication consumer.
const declaredSlots = `  slot "barman" {
  }
  slot "changes" {
    plugin   = "test_decoding"
    database = "postgres"
  }
`

// switchoverWithSlots switches over from a to b. The slots in declaredSlots move with the primary, and an undeclared
// one does not.
func switchoverWithSlots(t *testing.T, c *cluster.Cluster) {
	if got := c.ReplicationSlots("a"); got != "barman changes" {
		t.Errorf("the first primary has the slots %q, want barman and changes", got)
	}
	c.Exec("a", "SELECT pg_create_physical_replication_slot('forgotten', true)::text")
	c.Exec("a", "CREATE TABLE changed (what text)")
	c.AwaitSlotCopies(2, "changes")
	c.Exec("a", "INSERT INTO changed VALUES ('not yet consumed')")

	c.CtlOK("switchover", "--to", "b", "--auto-approve")
	c.AwaitSwitchover("b")
	if got := c.ReplicationSlots("b"); got != "barman changes" {
		t.Errorf("the new primary has the slots %q, want barman and changes", got)
	}
	c.Exec("b", "INSERT INTO changed VALUES ('written later')")
	changes := strings.Join(c.Query("b", "SELECT data FROM pg_logical_slot_get_changes('changes', NULL, NULL)"), "\n")
	cluster.CheckContains(t, changes, "not yet consumed", "written later")

	c.Await("the slot that remains on a is shown with the WAL that it retains", func(s status.Status) error {
		i := slices.IndexFunc(s.Nodes, func(n status.NodeStatus) bool { return n.Name == "a" })
		slots := s.Nodes[i].UndeclaredSlots
		if len(slots) != 1 || slots[0].Name != "forgotten" || slots[0].Kind != "physical" || slots[0].Active ||
			slots[0].HeldBytes == 0 {
			return fmt.Errorf("%+v", slots)
		}
		return nil
	})
	cluster.CheckContains(t, c.CtlOK("status"), "node a: physical slot forgotten holds",
		"pg_drop_replication_slot('forgotten')")

	// The backup tool has received everything from b, so a retains no WAL for it.
	c.Exec("b", "SELECT pg_switch_wal()::text")
	c.Exec("b", "SELECT pg_replication_slot_advance('barman', pg_current_wal_flush_lsn())::text")
	received := c.Query("b", "SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = 'barman'")[0]
	c.Until("the old primary retains no WAL for the declared slot", func() bool {
		return c.Query("a", "SELECT (restart_lsn >= $1::text::pg_lsn)::text "+
			"FROM pg_replication_slots WHERE slot_name = 'barman'", received)[0] == "true"
	})
}
