package failures

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The old primary stays down until the new one has committed, so that each failover needs both standbys.
func TestFailoverWithStuckStandby(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	c.Exec(c.Primary(), "CREATE TABLE stuck (n int)")
	rows := 0
	insert := func(primary string) {
		c.Exec(primary, "INSERT INTO stuck SELECT generate_series(1, 1000)")
		rows += 1000
	}
	stop := func(t *testing.T, name, process string) {
		// The title of a new backend contains "startup" too, but after the name of its user.
		signalProcess(t, c.FindProcess(name, "postgres: "+cluster.Name+": "+process).PID, syscall.SIGSTOP)
	}
	failOver := func(t *testing.T, old string) {
		t.Helper()
		c.KillTree(old)
		next := c.AwaitNewPrimary(old)
		if got := c.Query(next, "SELECT count(*)::text FROM stuck")[0]; got != fmt.Sprint(rows) {
			t.Fatalf("%s has %s of %d acknowledged rows", next, got, rows)
		}
		c.Write()
		c.Start(old)
		c.CheckHealthy()
	}

	c.Part("stuck replay is reported, and blocks neither a failover nor commits", func(t *testing.T) {
		primary := c.Primary()
		stuck, paused := cluster.Except(cluster.ABC, primary)[0], cluster.Except(cluster.ABC, primary)[1]
		c.Exec(paused, "SELECT pg_wal_replay_pause()::text")
		stop(t, stuck, "startup")
		insert(primary)
		c.Await("only the stuck standby is unhealthy", func(s status.Status) error {
			if n := cluster.NodeStatus(s, stuck); n.Healthy ||
				!strings.Contains(n.Reason, "WAL replay has made no progress") {
				return fmt.Errorf("%+v", n)
			}
			if n := cluster.NodeStatus(s, paused); !n.Healthy || n.ReplayWait != "paused" {
				return fmt.Errorf("%+v", n)
			}
			return nil
		})
		c.AwaitHealthFailure("ramctrl nodes restart " + stuck)
		failOver(t, primary)
	})
	c.Part("the only complete standby is restarted, and a stopped WAL receiver is detached", func(t *testing.T) {
		primary := c.Primary()
		stop(t, cluster.Except(cluster.ABC, primary)[0], "walreceiver")
		stop(t, cluster.Except(cluster.ABC, primary)[1], "startup")
		insert(primary)
		failOver(t, primary)
	})
}

// The test mostly waits: for the limit on a WAL receiver's silence, and then for a shutdown that needs that process.
func TestStandbyWithHungReceiverIsRestartedWhenCommitsWait(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewIdle(t, cluster.Spec{Nodes: []string{"a", "b"}}.String())
	c.Start("a", "b")
	c.Apply("")
	c.CheckHealthy()
	c.Exec("a", "CREATE TABLE stuck (n int)")
	signalProcess(t, c.FindProcess("b", "postgres: ", "walreceiver").PID, syscall.SIGSTOP)
	committed := c.Begin("a", "INSERT INTO stuck VALUES (1)")
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	c.CheckHealthy()
}
