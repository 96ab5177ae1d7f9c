package maintenance

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// testUpgradeWithPoolers upgrades a cluster whose clients keep their connections to the poolers, and must see no error.
// A pooler's supervisor outlives ramd, so the newer ramd must control the older supervisor.
func testUpgradeWithPoolers(t *testing.T, older, newer build) {
	cluster.NeedPrograms(t, "pgbouncer")
	s := cluster.WithPoolers
	s.Lease = time.Minute // the primary keeps running while its ramd is replaced
	s.Initdb = true       // the data directory is as the older version creates it
	c := cluster.New(t, s.String())
	u := &rollingUpgrade{Cluster: c, older: older, newer: newer, installed: map[string]build{}}
	c.UsePrograms(newer.dir)
	for _, node := range cluster.ABC {
		c.Install(node, filepath.Join(older.dir, "ramd"))
	}
	c.Start(cluster.ABC...)
	c.Apply("")
	c.CheckHealthy()
	workload.CreateShop(t, c)

	underLoad := func(name string, change func(t *testing.T)) {
		c.Part(name, func(t *testing.T) {
			clients := startPooledClients(t, c, 2, cluster.ABC...)
			change(t)
			clients.close(t, c)
			if len(clients.acknowledged) == 0 {
				t.Error("the clients have committed nothing")
			}
		})
	}
	switchOver := func(to string) {
		c.CtlOK("switchover", "--to", to, "--auto-approve")
		c.AwaitConverged()
	}
	underLoad("switchovers between the versions", func(t *testing.T) {
		u.install(t, "b", newer)
		switchOver("b")
		switchOver("a")
	})
	underLoad("the cluster version rises", func(t *testing.T) {
		u.install(t, "c", newer)
		u.install(t, "a", newer)
		u.awaitVersions(state.RecordFormat)
		c.AwaitConverged()
	})
	underLoad("the older supervisors hold clients for the newer version", func(*testing.T) { switchOver("c") })

	supervisor := func() int { return c.FindProcess("b", "ramd pooler write").PID }
	replaced := supervisor()
	if err := syscall.Kill(replaced, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.Until("node b has a new supervisor", func() bool { return supervisor() != replaced })
	underLoad("supervisors of both versions hold clients", func(*testing.T) {
		c.AwaitConverged()
		switchOver("b")
	})
}
