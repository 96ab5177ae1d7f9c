package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// on_standby_loss = "degrade" corresponds to Patroni's synchronous_mode.
func TestDegradingPrimaryStaysSynchronousWhileItHasStandbys(t *testing.T) {
	for _, lost := range []bool{false, true} {
		c := newAdoption(t)
		c.rec.Spec.Replication.OnStandbyLoss = spec.OnStandbyLossDegrade
		a := c.obs.Nodes["a"]
		a.Report.Server.Settings["synchronous_standby_names"] = "b"
		c.obs.Nodes["a"] = a
		var waits []string
		for range 20 {
			for _, name := range []string{"b", "c"} { // they have long been streaming under other application names
				if v := c.obs.Nodes[name]; c.rec.Assignments[name].KeepsOriginalUpstream() {
					v.NotSentWALFor, v.StreamingFor = time.Minute, time.Minute
					c.obs.Nodes[name] = v
				}
			}
			c.runLeader()
			if now := c.rec.Assignments["a"]; now.Role() == state.RolePrimary {
				waits = append(waits, now.Settings["synchronous_standby_names"])
				for _, name := range []string{"b", "c"} {
					v := c.obs.Nodes[name]
					v.Reachable = !lost
					c.obs.Nodes[name] = v
				}
			}
			c.runAgents()
		}
		want := []string{`ANY 1 ("*")`, `ANY 1 ("ram_b","ram_c")`}
		if lost {
			want = []string{`ANY 1 ("*")`, ""}
		}
		if diff := cmp.Diff(want, slices.Compact(waits)); diff != "" {
			t.Errorf("standbys lost: %t: commits wait for (-want +got):\n%s", lost, diff)
		}
	}
}
