package failures

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The standby "ahead" receives unacknowledged writes from the primary "first". Then "first" and the ramd of "ahead" are
// down while "second" is the primary, so "ahead" diverges. When "first" is the primary again, "ahead" reconnects to it
// without ramd. PostgreSQL then assumes that all of the standby's WAL matches the primary's.
func TestDivergedStandbyDoesNotConfirmCommits(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{
		AutoFailover: true,
		Nodes:        []string{"a", "b", "c", "v", "w"}, Witnesses: []string{"v", "w"},
		Parameters: "      wal_receiver_status_interval = \"1s\"\n",
	})
	first := c.Primary()
	standbys := cluster.Except([]string{"a", "b", "c"}, first)
	second, ahead := standbys[0], standbys[1]
	onlySyncStandby := func(standby string, cause func(...string), node string) {
		t.Helper()
		seq := c.LastEvent()
		cause(node)
		c.Until("commits wait only for "+standby, func() bool {
			return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool {
				return e.Message == "commits wait for standby "+standby
			})
		})
	}
	awaitPrimary := func(name string) (s status.Status) {
		t.Helper()
		return c.Await(name+" is the primary", func(s status.Status) error {
			if s.Primary != name || cluster.NodeStatus(s, name).Role != state.RolePrimary {
				return fmt.Errorf("the primary is %q", s.Primary)
			}
			return nil
		})
	}
	c.Exec(first, "CREATE TABLE copies (row text)")

	onlySyncStandby(second, c.Stop, ahead)        // its PostgreSQL keeps running
	c.Exec(first, "SELECT pg_switch_wal()::text") // from here on, all three servers write in the same segment
	c.Exec(first, "INSERT INTO copies VALUES ('confirmed')")
	c.KillTree(second)
	unconfirmed := c.Begin(first, "INSERT INTO copies SELECT 'unconfirmed' FROM generate_series(1, 20000)")
	c.Until(ahead+" has the unconfirmed rows", func() bool {
		return slices.Equal(c.Query(ahead, "SELECT count(*)::text FROM copies"), []string{"20001"})
	})
	c.KillTree(first)
	if err := <-unconfirmed; err == nil {
		t.Fatal("a commit was acknowledged that the only synchronous standby lacks")
	}
	c.Start(second)
	awaitPrimary(second)
	onlySyncStandby(first, c.Start, first)
	c.KillTree(second)

	history := cluster.NodeStatus(awaitPrimary(first), first).Timeline.HistoryFileName()
	acknowledged := c.Begin(first, "INSERT INTO copies VALUES ('acknowledged')")
	c.Until(ahead+" has connected to "+first, func() bool {
		return len(c.Query(ahead, "SELECT name FROM pg_ls_waldir() WHERE name = $1", history)) == 1
	})
	select {
	case err := <-acknowledged:
		t.Fatalf("the commit was acknowledged although no standby has it: %v", err)
	case <-time.After(5 * time.Second): // the standby reports its position several times meanwhile
	}
	c.Start(second)
	if err := <-acknowledged; err != nil {
		t.Fatal(err)
	}
	c.Start(ahead)
	c.CheckHealthy()
	got := c.Query(ahead, "SELECT row FROM copies ORDER BY row")
	if !slices.Equal(got, []string{"acknowledged", "confirmed"}) {
		t.Errorf("%s has the rows %q, want acknowledged and confirmed", ahead, got)
	}
}
