package settings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// slotWithPlugin returns s with the logical slot cdc.
func slotWithPlugin(s cluster.Spec, plugin string) cluster.Spec {
	s.Cluster = "slot \"cdc\" {\nplugin = \"" + plugin + "\"\ndatabase = \"postgres\"\n}\n"
	return s
}

// The spec is the same for a release that has output_plugin_libraries and for one that lacks it.
func TestDeclaredSlotMayUseAnyPlugin(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	const plugin = "test_decoding.so" // stands for a plugin that is not in PostgreSQL's default list
	for _, major := range []int{17, 18} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			t.Parallel()
			s := cluster.OneNode.OnMajor(t, major)
			c := cluster.NewHealthy(t, s)
			release := pg.ParseRelease(c.Query("a", "SHOW server_version")[0])
			for _, defect := range pg.DefectsOf(release) {
				c.Until("a plan omits the defects, and the status has the detail: "+defect.String(), func() bool {
					plan := c.CtlOK("plan")
					return !strings.Contains(plan, "known defect") && strings.Contains(plan, "No changes") &&
						strings.Contains(c.CtlOK("status", "--verbose"), defect.String())
				})
			}

			c.Apply(slotWithPlugin(s, plugin).String())
			c.Exec("a", "CREATE TABLE changed AS SELECT 'decoded'::text AS what")
			changes := c.Query("a", "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
			cluster.CheckContains(t, strings.Join(changes, "\n"), "decoded")
			c.CheckHealthy()
		})
	}
}

func TestSlotThatCannotBeCreatedIsNotShownAsDone(t *testing.T) {
	t.Parallel()
	s := cluster.OneNode
	s.Parameters = `wal_level = "logical"`
	c := cluster.NewHealthy(t, s)
	mark := c.LastEvent()
	checkNotDone := func(t *testing.T) {
		for _, e := range c.Since(mark) {
			if strings.HasPrefix(e.Message, "done: create 1 logical slot") {
				t.Errorf("got the event %q for a slot that does not exist", e.Message)
			}
		}
	}

	c.Part("apply ends with the error", func(t *testing.T) {
		// The plan finds this library, but it is not an output plugin.
		r := c.TryApply(slotWithPlugin(s, "plpgsql").String(), "--timeout", "90s")
		cluster.CheckContains(t, r.Stderr, "is stuck", "_PG_output_plugin_init")
		checkNotDone(t)
		c.Apply(s.String(), "--allow-destroy")
	})
	c.Part("the creation waits for a transaction", func(t *testing.T) {
		open := c.Session("a")
		defer open.Close()
		open.Query("BEGIN")
		open.Query("SELECT pg_current_xact_id()::text")
		c.Apply(slotWithPlugin(s, "pgoutput").String(), "--detach")
		c.Until("the creation has begun", func() bool { return c.ReplicationSlots("a") == "cdc" })
		for range 3 {
			c.Barrier()
		}
		checkNotDone(t)
		open.Query("COMMIT")
		c.AwaitEvent(mark, "done: create 1 logical slot")
	})
}
