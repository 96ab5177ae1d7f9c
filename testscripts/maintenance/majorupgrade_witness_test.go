package maintenance

import (
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMajorUpgradeWithAWALWitness(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"}}
	c := cluster.NewHealthy(t, s.OnMajor(t, 17))
	c.Apply(s.OnMajor(t, 18).String())
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	c.CheckHealthy()

	c.KillTree("b")
	c.Write() // only the witness confirms it
	c.KillTree("a")
	c.Start("b")
	c.Until("a failover is accepted", func() bool { return c.Ctl("failover", "--auto-approve", "--detach").Code == 0 })
	c.AwaitNewPrimary("a")
	c.Write()
	c.Start("a")
	c.CheckHealthy()
	checkServerVersion(t, c, "18", "a", "b")
}
