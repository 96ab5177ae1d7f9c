package interfaces

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestOneVersion covers the behavior that differs most between PostgreSQL versions. CI also runs it with the oldest and
// the newest version; see .ci/test/versions.sh.
func TestOneVersion(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC}
	c := cluster.NewHealthy(t, base.WithDefaults()) // ramd needs the real initdb to install the extension pgraft
	t.Logf("PostgreSQL %s", c.Query("a", "SHOW server_version")[0])

	c.Part("TLS is turned off and on again while clients write", changesTLS(c, base))
	c.Part("the operator's certificates replace the built-in ones", ownCertificates(c, base))
	c.Part("the API works on every node as documented", func(t *testing.T) {
		reportsHealth(t, c)
		responsesMatchOpenAPI(t, c)
	})
	c.Part("the SQL console works on every node", func(t *testing.T) { checkConsole(t, c) })
	c.Part("the functions of the extension pgraft work on every node", func(t *testing.T) { checkExtension(t, c) })
	c.Part("programs written for Patroni read the cluster", func(t *testing.T) { checkPatroni(t, c) })
	c.Part("Prometheus gets the metrics", func(t *testing.T) { checkMetrics(t, c) })
	c.Part("sessions are listed and terminated", func(t *testing.T) {
		pid := leaveOpen(t, c.Connect("b"), "SELECT 'forgotten'")
		cluster.CheckContains(t, c.CtlOK("sessions"), pid+"  idle in transaction", "forgotten")
		c.CtlOK("sessions", "terminate", "b", pid, "--auto-approve")
	})
	c.Part("tables are measured", func(t *testing.T) {
		c.Exec(c.Primary(), "CREATE TABLE public.measured AS SELECT generate_series(1, 100000)")
		c.Until("the sizes have the table", func() bool { return strings.Contains(c.CtlOK("nodes", "space"), "public.measured") })
		c.Exec(c.Primary(), "DROP TABLE public.measured")
	})
	c.Part("events are streamed", func(t *testing.T) { checkStream(t, c) })
	c.Part("roles, databases and their contents are declared and imported", func(t *testing.T) {
		declaresObjects(t, c, base)
	})
	c.Part("a spec that preloads pgraft has its parameters", func(t *testing.T) {
		s, started := base, c.StartedAt(cluster.ABC...)
		s.Parameters = `shared_preload_libraries = "pgraft"`
		if r := c.Apply(s.String()); !strings.Contains(r.Stderr, "needs no preloading") {
			t.Errorf("apply does not mention the library: %s", r)
		}
		c.CheckHealthy()
		active, _ := hclspec.Parse([]hclspec.Source{{Text: []byte(c.Text(s.String()))}}, hclspec.Options{})
		for _, n := range active.Nodes {
			for name, want := range active.PgraftParameters(n) {
				if got := c.Query(n.Name, "SHOW "+name)[0]; got != want {
					t.Errorf("node %s: %s is %s, want %s", n.Name, name, got, want)
				}
			}
		}
		last := c.LastEvent()
		c.Exec("a", "ALTER SYSTEM SET pgraft.cluster_size = 5")
		c.AwaitEvent(last, "pgraft.cluster_size")
		c.CheckHealthy()
		if diff := cmp.Diff(started, c.StartedAt(cluster.ABC...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("limits that standbys must match are raised on them first", func(*testing.T) {
		s := base
		s.Parameters = "max_locks_per_transaction = 200\nwal_level = \"logical\""
		c.ApplyAndCheckRestarts(s.String(), "b", "c", "a")
		s.Parameters, s.Cluster = "max_locks_per_transaction = 200", declaredSlots
		c.Apply(s.String())
	})
	c.Part("switchover", func(t *testing.T) {
		switchoverWithSlots(t, c)
		checkHistory(t, c)
		c.CheckHealthy()
	})
	c.Part("removed and undeclared slots are dropped", func(*testing.T) {
		s := base
		s.Cluster = "replication {\n drop_undeclared_slots = true\n }"
		c.Apply(s.String(), "--allow-destroy")
		c.CheckHealthy()
		for _, node := range cluster.ABC {
			c.Until("node "+node+" has no slot of another program", func() bool {
				return c.ReplicationSlots(node) == ""
			})
		}
		c.CheckShown("wal_level", cluster.Everywhere("replica"))
		c.CheckShown("authentication_timeout", cluster.Everywhere("10s"))
	})
	c.Part("failover", func(t *testing.T) {
		before := c.AwaitConverged()
		c.KillTree("b")
		c.Await("another node is the primary", func(s status.Status) error {
			if s.Primary == "" || s.Primary == "b" || s.Term <= before.Term {
				return fmt.Errorf("primary %q, term %d", s.Primary, s.Term)
			}
			return nil
		})
		c.Start("b")
		c.CheckHealthy()
	})
	c.Part("an impostor of the primary receives no password", passwordIsNotDisclosed(c))
}
