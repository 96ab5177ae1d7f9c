package maintenance

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMajorUpgradeOfADelayedCascadingStandby(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := cluster.Spec{Nodes: cluster.ABC, Node: map[string]string{"c": `upstream = "b"`}}.OnMajor(t, 15)
	c := cluster.NewHealthy(t, on15)
	on15.Node["c"] += "\ndelay = \"1h\""
	c.Apply(on15.String())
	c.Exec("a", "CREATE TABLE recent AS SELECT 1 AS n")

	c.Apply(on15.OnMajor(t, 17).String())
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	c.AwaitConverged()
	got := c.Query("c", `SELECT concat_ws(' ', current_setting('server_version_num')::int / 10000,
		current_setting('recovery_min_apply_delay'), n) FROM recent`)
	if want := "17 1h 1"; len(got) != 1 || got[0] != want {
		t.Errorf("the version, the delay and the row on c are %q, want %q", got, want)
	}
	if clones := strings.Count(c.Log("c"), "received a clone"); clones != 1 {
		t.Errorf("c was cloned %d times", clones)
	}
}
