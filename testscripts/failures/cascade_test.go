package failures

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestCascadingStandby(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{
		Nodes: []string{"a", "b", "c", "d"}, Parameters: `hot_standby_feedback = "on"`,
		Node: map[string]string{"c": "priority = 0", "d": `upstream = "c"`},
	})
	checkClones := func(t *testing.T, want int) {
		t.Helper()
		c.CheckHealthy()
		sent := strings.Count(c.Log("d"), `"source":"`+c.Host("c")+`","compressed"`)
		received := strings.Count(c.Log("d"), "received a clone")
		if sent != want || received != want {
			t.Errorf("c has sent %d clones and d has received %d, want %d", sent, received, want)
		}
	}
	slotOnPrimary := func(condition string) bool {
		return len(c.Query("a", "SELECT '' FROM pg_replication_slots WHERE slot_name = 'ram_d' AND "+condition)) == 1
	}

	c.Part("it falls back to the primary and returns, without a clone", func(t *testing.T) {
		c.AwaitUpstream("c", "d")
		c.KillTree("c")
		for range 3 {
			c.Write()
			c.ExecIn("a", "postgres", "SELECT pg_switch_wal()", "CHECKPOINT")
		}
		c.AwaitUpstream("a", "d")
		c.Until("d sends feedback to the primary", func() bool { return slotOnPrimary("xmin IS NOT NULL") })
		c.Start("c")
		c.AwaitUpstream("c", "d")
		checkClones(t, 1)
	})
	c.Part("its slot on the primary holds back neither WAL nor VACUUM", func(*testing.T) {
		c.Write()
		written := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
		c.Exec("a", "CHECKPOINT")
		c.Until("the slot has advanced", func() bool {
			return slotOnPrimary(fmt.Sprintf("xmin IS NULL AND restart_lsn >= '%s'", written))
		})
	})
	c.Part("it becomes the primary, fails, and is rewound below its upstream", func(t *testing.T) {
		c.CtlOK("switchover", "--to", "d", "--auto-approve")
		c.CheckHealthy()
		c.Exec("d", "CHECKPOINT") // before its first checkpoint, it would be cloned (S11)
		c.Write()
		c.KillTree("d")
		c.Until("a failover succeeds", func() bool { return c.Ctl("failover", "--auto-approve").Code == 0 })
		c.AwaitNewPrimary("d")
		c.Start("d")
		c.AwaitUpstream("c", "d")
		checkClones(t, 1)
	})
	c.Part("its upstream clones it on a new timeline", func(t *testing.T) {
		c.CtlOK("reinit", "d", "--auto-approve")
		checkClones(t, 2)
	})
}

func TestDelayedStandby(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	delayed := cluster.Spec{Nodes: cluster.ABC, Node: map[string]string{"c": `delay = "1h"`}}
	c.Apply(delayed.String())
	c.Exec("a", "CREATE TABLE mistake ()")
	checkDelayed := func(t *testing.T) {
		t.Helper()
		c.Write()
		if n := cluster.NodeStatus(c.AwaitConverged(), "c"); n.Sync != "async" || n.DelaySeconds != 3600 {
			t.Errorf("the status of c is %+v", n)
		}
		if len(c.Query("c", "SELECT '' FROM pg_class WHERE relname = 'mistake'")) > 0 {
			t.Fatal("c has replayed a recent commit")
		}
	}

	c.Part("it is not promoted, and serves no balanced reads", func(t *testing.T) {
		checkDelayed(t)
		if r := c.Ctl("switchover", "--to", "c", "--auto-approve"); !strings.Contains(r.String(), "c is a delayed standby") {
			t.Errorf("the switchover was not rejected for the delay: %s", r)
		}
		for node, want := range map[string]int{"b": http.StatusOK, "c": http.StatusServiceUnavailable} {
			c.Until(fmt.Sprintf("the health check of node %s returns %d", node, want), func() bool {
				response, err := http.Get("http://" + c.Addr(node) + "/replica")
				return err == nil && response.Body.Close() == nil && response.StatusCode == want
			})
		}
	})
	c.Part("switchovers neither wait for the delay nor end it", func(t *testing.T) {
		for _, target := range []string{"b", "a"} {
			c.CtlOK("switchover", "--to", target, "--auto-approve")
			checkDelayed(t)
		}
	})
	delayed.Parameters = "max_connections = 120"
	c.Part("neither does a rolling restart", func(t *testing.T) {
		// CheckHealthy does not apply: PostgreSQL reconnects only after it has replayed its local WAL, in an hour.
		before := c.StartedAt(cluster.ABC...)
		c.Apply(delayed.String())
		if order := strings.Join(cluster.Restarted(before, c.StartedAt(cluster.ABC...)), " "); order != "b c a" {
			t.Errorf("the servers restarted in the order %s, want b c a", order)
		}
		checkDelayed(t)
	})
	c.Part("without the delay, it catches up across two timelines", func(t *testing.T) {
		delayed.Node = nil
		c.Apply(delayed.String())
		c.CheckHealthy()
		if clones := strings.Count(c.Log("c"), "received a clone"); clones != 1 {
			t.Errorf("c was cloned %d times", clones)
		}
	})
}
