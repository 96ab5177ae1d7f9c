package maintenance

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestUnloggedSequences promotes standbys that have just replayed the creation of an unlogged sequence.
func TestUnloggedSequences(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	// Without the background writer, only a restartpoint writes the sequence's page on a standby.
	c := cluster.NewHealthy(t,
		cluster.Spec{Nodes: cluster.ABC, Parameters: "bgwriter_lru_maxpages = 0\ncheckpoint_timeout = \"1h\""})
	defective := pg.DefectUnloggedSequences.Affects(pg.ParseRelease(c.Psql("a", "SHOW server_version")))

	c.Part("a switchover leaves them usable", func(*testing.T) {
		c.Psql("a", "CREATE UNLOGGED TABLE cache (id serial)")
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.Exec("b", "INSERT INTO public.cache DEFAULT VALUES")
		c.CheckHealthy()
	})
	c.Part("after a failover, health names the broken ones and a repair that works", func(*testing.T) {
		old := c.AwaitConverged().Primary
		// If a restartpoint were still possible, ram would use it to keep the sequence usable.
		c.Exec(old, "CHECKPOINT")
		c.CheckHealthy()
		for _, node := range cluster.Except(cluster.ABC, old) {
			c.Exec(node, "CHECKPOINT")
		}
		c.Psql(old, "CREATE UNLOGGED TABLE sessions (id serial)")
		c.KillTree(old)
		c.Until("the failover is accepted", func() bool { return c.Ctl("failover", "--auto-approve", "--detach").Code == 0 })
		primary := c.AwaitNewPrimary(old)
		c.Start(old)
		if defective {
			c.AwaitHealthFailure(
				"(public.sessions_id_seq in database postgres): drop and recreate them, or run ramctrl switchover")
			c.Until("the switchover is accepted", func() bool { return c.Ctl("switchover", "--auto-approve", "--detach").Code == 0 })
			primary = c.AwaitNewPrimary(primary)
		}
		c.CheckHealthy()
		c.Exec(primary, "INSERT INTO public.sessions DEFAULT VALUES")
	})
}
