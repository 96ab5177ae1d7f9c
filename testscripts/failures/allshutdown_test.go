package failures

import (
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// No agent observes its standby between the primary's shutdown checkpoint and its own exit.
func TestStandbysAreStartedManuallyAfterAllNodesHaveShutDown(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	standbys := []string{"b", "c"}
	c.Write()
	c.CtlOK("pause") // the agents must not start the servers again
	c.Barrier(cluster.ABC...)
	c.Stop("a")
	c.BeginSignal(syscall.SIGSTOP, standbys...)
	c.PgCtl("a", "stop", "-w")
	for _, node := range standbys {
		c.Until("node "+node+" has replayed all WAL", func() bool {
			return c.Psql(node, "SELECT pg_last_wal_replay_lsn() = pg_last_wal_receive_lsn()") == "t"
		})
		c.PgCtl(node, "stop", "-w")
	}
	c.BeginSignal(syscall.SIGCONT, standbys...)
	for _, node := range standbys {
		stopNode(t, c, node)
		startManually(t, c, node, true)
	}
	c.Start(standbys...)
	c.Until("the pause ends", func() bool { return c.Ctl("resume").Code == 0 })
	failOverTo(c, "b")
	c.Start("a")
	c.CheckHealthy()
	wantClones(t, c, "b", 1)
	wantClones(t, c, "c", 1)
}
