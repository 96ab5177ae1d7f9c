package maintenance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestMinorUpgrade(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	installed := pgtest.CopyInstallation(t)
	s := cluster.WithPoolers
	s.BinDir = installed.BinDir
	c := cluster.NewHealthy(t, s.WithFailover())
	workload.CreateShop(t, c)
	runs := func(version string) cluster.Condition {
		return func(s status.Status) error {
			for _, n := range s.Nodes {
				if n.Binaries == nil || n.Binaries.Running != version || n.Binaries.Installed != installed.Version {
					return fmt.Errorf("node %s: %+v", n.Name, n.Binaries)
				}
			}
			return cluster.Converged(s)
		}
	}
	upgradePackages := func(t *testing.T) {
		before := installed.Version
		c.Await("every server runs the installed binaries", runs(before))
		installed.Upgrade(t)
		c.Await("status shows the newly installed version", runs(before))
	}

	c.Part("new packages restart nothing, and are reported", func(t *testing.T) {
		before := pg.ReleaseOf(installed.Version)
		postmasters := c.Postmasters()
		upgradePackages(t)
		c.AwaitReports()
		if now := c.Postmasters(); now != postmasters {
			t.Errorf("the servers were %s, and are %s", postmasters, now)
		}
		waits := fmt.Sprintf("PostgreSQL on a, b, c: %s runs, %s is installed", before, pg.ReleaseOf(installed.Version))
		cluster.CheckContains(t, c.CtlOK("status"), "PostgreSQL "+before, waits, health.MinorUpgradeCommand)
		cluster.CheckContains(t, c.CtlOK("plan"), waits, "nothing to do")
		c.Until("the cluster is healthy", func() bool { return c.Ctl("health").Code == 0 }) // a heartbeat can be late
	})
	c.Part("clients see no errors during the upgrade", func(t *testing.T) {
		writers, readers := startPooledClients(t, c, 2, cluster.ABC...), startReaders(t, c, cluster.ABC...)
		before := c.AwaitConverged()
		var result struct {
			Outcome string
			Steps   []state.RunStep
		}
		c.CtlJSON(&result, "upgrade", "--minor", "--auto-approve", "-o", "json")
		restarted := []string{}
		for _, step := range result.Steps {
			if step.Kind == state.StepRestart {
				restarted = append(restarted, step.Node)
			}
		}
		standbys := cluster.Except(cluster.ABC, before.Primary)
		if result.Outcome != "done" || strings.Join(restarted, " ") != strings.Join(standbys, " ") {
			t.Errorf("%s after restarts of %s, want those of %s", result.Outcome, restarted, standbys)
		}
		after := c.Await("every server runs the new version", runs(installed.Version))
		if after.Primary == before.Primary || after.Term != before.Term+1 {
			t.Errorf("%s is the primary of term %d after %s of term %d", after.Primary, after.Term, before.Primary,
				before.Term)
		}
		for _, node := range cluster.ABC {
			if got := c.Query(node, "SHOW server_version"); got[0] != installed.Version {
				t.Errorf("node %s runs %s", node, got)
			}
		}
		writers.close(t, c)
		readers.close(t)
		cluster.CheckContains(t, c.CtlOK("upgrade", "--minor", "--auto-approve"), "Nothing to do")
	})
	c.Part("the upgrade continues without its client", func(t *testing.T) {
		upgradePackages(t)
		writers := startPooledClients(t, c, 2, cluster.ABC...)
		c.CtlOK("upgrade", "--minor", "--auto-approve", "--detach")
		c.Await("every server runs the new version", runs(installed.Version))
		cluster.CheckContains(t, c.CtlOK("operation", "follow"), "every server runs the installed release")
		cluster.CheckContains(t, c.CtlOK("operation", "show"), "minor-upgrade", "restarting the standbys",
			"upgrading the primary")
		cluster.CheckContains(t, c.CtlOK("operation", "list"), "minor-upgrade  done")
		writers.close(t, c)
	})
	c.Part("the upgrade continues under a new leader", func(t *testing.T) {
		upgradePackages(t)
		leader := c.AwaitConverged().Raft.Leader
		c.CtlOK("upgrade", "--minor", "--auto-approve", "--detach")
		c.Kill9(leader)
		c.Start(leader)
		// An election can take longer than ramctrl retries.
		c.Barrier()
		c.CtlOK("operation", "follow")
		c.Await("every server runs the new version", runs(installed.Version))
		c.CheckHealthy()
	})
}

func TestStandbyWithReplacedBinariesIsRestartedToStream(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	installed := pgtest.CopyInstallation(t)
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: cluster.ABC, BinDir: installed.BinDir}.WithFailover())
	installed.UpgradeIncompatibly(t)
	before := map[string]int{"b": c.Postmaster("b"), "c": c.Postmaster("c")}
	mark := c.LastEvent()

	c.KillTree("a")
	primary := c.AwaitNewPrimary("a")
	standby := cluster.Except([]string{"b", "c"}, primary)[0]
	c.AwaitEvent(mark, "restart PostgreSQL on node "+standby)
	c.Await("the standby confirms commits", func(s status.Status) error {
		if n := cluster.NodeStatus(s, standby); !n.Healthy || n.Sync != "quorum" {
			return fmt.Errorf("%+v", n)
		}
		return nil
	})
	c.Exec(primary, "CREATE TABLE written_after_the_failover ()")
	if c.Postmaster(primary) != before[primary] || c.Postmaster(standby) == before[standby] {
		t.Errorf("want a restart of standby %s, and none of primary %s", standby, primary)
	}
}
