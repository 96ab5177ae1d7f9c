package membership

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// awaitPsql waits until ramctrl connect psql opens a session that acts as a role.
func awaitPsql(t *testing.T, c *cluster.Cluster, role string) {
	t.Helper()
	c.Until("ramctrl connect psql works", func() bool {
		r := c.Ctl("psql", "--", "-Atc", "SELECT current_user || ' ' || current_setting('is_superuser')")
		return r.Code == 0 && strings.TrimSpace(r.Stdout) == role+" on"
	})
}

// TestRamdRegainsAccess runs the scenarios in which ramd loses its access to PostgreSQL, on one cluster.
func TestRamdRegainsAccess(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	c.Part("a setting that locks ramd out is reverted", func(t *testing.T) { lockoutIsReverted(t, c) })
	c.Part("required roles and databases are repaired", func(*testing.T) { requiredObjectsAreRepaired(c) })
	c.Part("an upgraded ramd creates its own role", func(t *testing.T) { upgradedRamdCreatesItsRole(t, c) })
	c.Part("operators may change the superuser", func(*testing.T) { superuserMayChange(c) }) // this part is last, because it renames the superuser
}

func requiredObjectsAreRepaired(c *cluster.Cluster) {
	for _, change := range []struct{ name, sql, shows string }{
		{
			"ramd's own role has other attributes", "ALTER ROLE ram_superuser NOLOGIN NOSUPERUSER PASSWORD 'x'",
			"ram_superuser (role)",
		},
		{"ramd's own role is dropped", "DROP ROLE ram_superuser", "ram_superuser (role)"},
		{"the replication role may not connect", "ALTER ROLE ram_replication CONNECTION LIMIT 0", "ram_replication (role)"},
		{"the replication role has another name", "ALTER ROLE ram_replication RENAME TO other", "ram_replication (role)"},
		{
			"the database postgres rejects connections", "ALTER DATABASE postgres ALLOW_CONNECTIONS false",
			"postgres (database)",
		},
	} {
		c.Part(change.name, func(*testing.T) {
			seq := c.LastEvent()
			c.ExecIn("a", "template1", change.sql)
			c.AwaitEvent(seq, "a", "changed manually", change.shows)
			c.AwaitConverged()
		})
	}
	c.CheckHealthy()

	c.Part("the database postgres is dropped while the cluster is paused", func(*testing.T) {
		rows, seq := c.Query("a", "SELECT max(row)::text FROM ledger")[0], c.LastEvent()
		c.CtlOK("pause")
		c.ExecIn("a", "template1", "DROP DATABASE postgres WITH (FORCE)")
		plan := c.Ctl("plan")
		c.Until("the plan shows the repair", func() bool {
			plan = c.Ctl("plan")
			return strings.Contains(plan.Stdout, "postgres (database)")
		})
		c.ExecIn("a", "template1", "CREATE DATABASE orders") // ramd's use of template1 must not block this
		// The drop terminates ramd's sessions, on a standby when it is replayed, so one observation may fail.
		c.AwaitReported("no node reports a problem", func(s status.Status) error {
			for _, n := range s.Nodes {
				if n.Reason != "" {
					return fmt.Errorf("node %s: %s", n.Name, n.Reason)
				}
			}
			return nil
		})
		c.CtlOK("resume")
		c.AwaitEvent(seq, "a", "changed manually", "postgres (database)")
		c.AwaitConverged()
		c.Exec("a", "CREATE TABLE ledger (row int PRIMARY KEY)")
		c.Exec("a", "INSERT INTO ledger SELECT generate_series(1, "+rows+")")
		c.CheckHealthy()
	})
}

func superuserMayChange(c *cluster.Cluster) {
	c.Part("another password", func(t *testing.T) {
		awaitPsql(t, c, "postgres")
		c.Exec("a", "ALTER ROLE postgres PASSWORD 'theirs'")
		awaitPsql(t, c, "postgres")
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("no login", func(t *testing.T) {
		c.Exec("b", "ALTER ROLE postgres NOLOGIN CONNECTION LIMIT 0 VALID UNTIL '2001-01-01'")
		c.TerminateRamdSessions(cluster.ABC...)
		c.CtlOK("switchover", "--to", "a", "--auto-approve")
		c.CheckHealthy()
		awaitPsql(t, c, "postgres")
	})
	c.Part("another name", func(t *testing.T) {
		c.ExecIn("a", "postgres", "ALTER ROLE postgres RENAME TO chief")
		c.TerminateRamdSessions(cluster.ABC...)
		awaitPsql(t, c, "chief")
		c.CheckHealthy()
	})
}

func upgradedRamdCreatesItsRole(t *testing.T, c *cluster.Cluster) {
	// The killed ramds must start and elect a leader before the lease expires.
	longLease := cluster.ThreeNodes
	longLease.Lease = cluster.Timeout
	c.Apply(longLease.String())
	c.AwaitConverged()
	c.AwaitRenewal("a", longLease.Lease/2)
	started, seq := c.StartedAt(cluster.ABC...), c.LastEvent()
	c.Kill9(cluster.ABC...)
	c.Psql("a", "DROP ROLE ram_superuser")
	for _, node := range cluster.ABC {
		downgradeSettledFile(t, filepath.Join(c.StateDir(node), "settled.json"))
	}
	c.Start(cluster.ABC...)
	c.Until("the role exists on every node", func() bool {
		for _, node := range cluster.ABC {
			if c.Psql(node, "SELECT count(*) FROM pg_roles WHERE rolname = 'ram_superuser' AND rolsuper") != "1" {
				return false
			}
		}
		return true
	})
	c.CheckHealthy()
	c.AwaitRenewal("a", 0)
	if diff := cmp.Diff(started, c.StartedAt(cluster.ABC...)); diff != "" {
		t.Errorf("servers were restarted (-before +after):\n%s", diff)
	}
	for _, e := range c.Since(seq) {
		if strings.Contains(e.Reason, "manual") {
			t.Errorf("an event reports a manual change that was not made: %+v", e)
		}
	}
	c.Apply(cluster.ThreeNodes.WithFailover().String())
	c.AwaitConverged()
}

// downgradeSettledFile rewrites settled.json in the format of an older ramd.
func downgradeSettledFile(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	saved := map[string]any{}
	if err := json.Unmarshal(text, &saved); err != nil {
		t.Fatal(err)
	}
	delete(saved, "needs")
	if text, err = json.Marshal(saved); err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// lockoutIsReverted turns on db_user_namespace, which PostgreSQL has until version 16. The server then appends the
// database to user names, as in postgres@postgres, so ramd cannot log in.
func lockoutIsReverted(t *testing.T, c *cluster.Cluster) {
	if len(c.Query("a", "SELECT name FROM pg_settings WHERE name = 'db_user_namespace'")) == 0 {
		t.Skip("optional: needs db_user_namespace, which PostgreSQL 17 removed")
	}
	for _, node := range []string{"b", "a"} {
		c.Part("node "+node, func(t *testing.T) {
			conn := c.Connect(node)
			for _, statement := range []string{
				"ALTER SYSTEM SET db_user_namespace = on", "SELECT pg_reload_conf()",
				"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'ramd'",
			} {
				if _, err := conn.Exec(t.Context(), statement); err != nil {
					t.Fatal(err)
				}
			}
			c.Until("the setting is as in the spec", func() bool {
				var value string
				return conn.QueryRow(t.Context(), "SHOW db_user_namespace").Scan(&value) == nil && value == "off"
			})
			c.CheckHealthy()
		})
	}
}
