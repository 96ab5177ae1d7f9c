package failures

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestConditions breaks a server in ways that leave it running. The cluster has no standbys, because the test runs
// pg_resetwal, which would break them.
func TestConditions(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{
		Cluster:    "drift { report = [\"postgres.parameters.jit\"] }\n",
		Nodes:      []string{"a"},
		Parameters: "jit = false\nwork_mem = \"8MB\"\nwal_level = \"logical\"\nautovacuum_naptime = \"2s\"\nlogging_collector = true\n",
	})
	c.Part("role settings are reverted or reported", func(t *testing.T) { roleSettings(t, c) })
	c.Part("the wraparound warning names the slot that holds back the horizon", func(t *testing.T) { wraparound(t, c) })
	c.Part("a damaged page makes the node unhealthy", func(t *testing.T) { damagedPage(t, c) })
}

func roleSettings(t *testing.T, c *cluster.Cluster) {
	seq := c.LastEvent()
	c.Psql("a", `CREATE ROLE app; ALTER ROLE app SET work_mem = '64MB'; ALTER ROLE app SET zero_damaged_pages = on;
		ALTER ROLE ALL SET work_mem = '55MB'; ALTER ROLE ram_replication SET statement_timeout = 1;
		ALTER ROLE ALL SET jit = on; ALTER ROLE ALL SET default_transaction_read_only = on`)
	c.AwaitEvent(seq, "drift that is kept", "jit (ALTER ROLE ALL)")
	c.AwaitEvent(seq, "work_mem (ALTER ROLE ALL)", "statement_timeout (ALTER ROLE ram_replication)")
	c.AwaitEvent(seq, "unsafe role or database setting", "zero_damaged_pages")
	c.AwaitEvent(seq, "node a rejects writes", "default_transaction_read_only")
	c.Until("sessions get the spec's value", func() bool { return c.Psql("a", "SHOW work_mem") == "8MB" })
	c.AwaitHealthFailure("ALTER ROLE ALL RESET default_transaction_read_only")

	c.Exec("a", "ALTER ROLE ALL RESET default_transaction_read_only")
	c.CheckHealthy()
	const query = "SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setrole <> 'ram_superuser'::regrole ORDER BY 1"
	if left := c.Query("a", query); !slices.Equal(left, []string{"jit=on", "work_mem=64MB", "zero_damaged_pages=on"}) {
		t.Errorf("the remaining settings are: %q", left)
	}
	for _, args := range [][]string{{"status"}, {"plan", c.SpecFile("a")}} {
		if out := c.CtlOK(args...); !strings.Contains(out, "ALTER ROLE app SET work_mem = 64MB overrides the spec") {
			t.Errorf("%s does not report the override:\n%s", args[0], out)
		}
	}
	c.Exec("a", "DROP ROLE app")
}

func wraparound(t *testing.T, c *cluster.Cluster) {
	// The initial copy of a table has left this slot. Any other would be lost with the WAL that pg_resetwal removes.
	c.Exec("a", "SELECT pg_create_logical_replication_slot('pg_1_sync_2_3', 'pgoutput')::text")
	advance := func(next uint32) (seq uint64) {
		seq = c.LastEvent()
		c.StopPostgres("a")
		c.AdvanceXID("a", next)
		c.Start("a")
		return seq
	}
	c.AwaitEvent(advance(60_000_000), "node a holds back VACUUM", "replication slot pg_1_sync_2_3", "million transactions")
	c.AwaitEvent(advance(1_100_000_000), "node a is approaching wraparound", "51%", "replication slot pg_1_sync_2_3")
	c.CheckHealthy()
	if out := c.CtlOK("health"); !strings.Contains(out, "before wraparound") {
		t.Errorf("health has no warning:\n%s", out)
	}

	seq := advance(pg.WraparoundAge - 500_000) // PostgreSQL stops assigning XIDs a million or more before the wraparound
	c.AwaitEvent(seq, "node a rejects writes", "wraparound")
	c.AwaitEvent(seq, "node a is approaching wraparound", "99%")
	c.AwaitHealthFailure("replication slot pg_1_sync_2_3")
	for path, want := range map[string]int{"/health": http.StatusServiceUnavailable, "/primary": http.StatusOK} {
		if code := healthCheckStatus(t, c, "a", path); code != want {
			t.Errorf("%s returns %d", path, code)
		}
	}

	c.Exec("a", "SELECT pg_drop_replication_slot('pg_1_sync_2_3')::text")
	c.Await("autovacuum has frozen all databases", func(s status.Status) error {
		if conditions := s.Nodes[0].Conditions; len(conditions) > 0 {
			return fmt.Errorf("%+v", conditions)
		}
		return cluster.Converged(s)
	})
	c.CheckHealthy()
}

func damagedPage(t *testing.T, c *cluster.Cluster) {
	seq := c.LastEvent()
	c.Exec("a", "CREATE TABLE damaged WITH (autovacuum_enabled = off) AS SELECT 1 AS n")
	path := filepath.Join(c.DataDir("a"), c.Query("a", "SELECT pg_relation_filepath('damaged')")[0])
	c.Exec("a", "CHECKPOINT")
	// Append a second page, which is not in shared buffers. As a copy of the first, it has the checksum of another
	// block number.
	page, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, slices.Concat(page, page), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Column[int32](c, "a", "SELECT n FROM damaged"); err == nil {
		t.Fatal("the damaged page was read")
	}
	c.AwaitEvent(seq, "node a has a storage fault")
	c.Await("the node is unhealthy", func(s status.Status) error {
		if n := s.Nodes[0]; n.Healthy || !strings.Contains(n.Reason, "wrong checksum in database postgres") {
			return fmt.Errorf("%+v", n)
		}
		return nil
	})

	c.Exec("a", "DROP TABLE damaged")
	c.Exec("a", "SELECT pg_stat_reset()::text")
	c.CheckHealthy()
	c.Until("health reports the error in the log", func() bool {
		return strings.Contains(c.CtlOK("health"), "has logged an invalid page")
	})
}
