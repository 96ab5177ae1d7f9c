package interfaces

import (
	"net"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// passwordIsNotDisclosed runs a fake server that requests passwords on the port of the stopped primary.
func passwordIsNotDisclosed(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		primary := c.AwaitConverged().Primary
		c.CtlOK("pause")
		c.PgCtl(primary, "stop", "-m", "fast")
		impostor, stop := pgtest.Impersonate(t, net.JoinHostPort(c.Host(primary), "5432"))
		c.Until("the standbys have connected 20 times", func() bool {
			connected, _ := impostor.Clients()
			total := 0
			for _, n := range connected {
				total += n
			}
			return total >= 20
		})
		stop()
		connected, reported := impostor.Clients()
		t.Logf("connected: %v, sent their password: %v", connected, reported)
		if len(reported) > 0 || connected[pgtest.Distrusted] == 0 {
			t.Error("an impostor was accepted as the primary")
		}
		c.CtlOK("resume")
		c.AwaitNewPrimary("")
		c.CheckHealthy()
	}
}
