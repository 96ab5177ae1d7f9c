package maintenance

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestSuccessorIsWarm(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dataDir := filepath.Join(testenv.DiskDir(t), "data")
	s := cluster.Spec{Nodes: cluster.ABC, Parameters: `autovacuum = "off"`, Node: map[string]string{
		"b": fmt.Sprintf("data_dir = %q", dataDir),
		"c": "priority = 0",
	}}
	s.Cluster = "database \"postgres\" {\nextension \"pg_prewarm\" {}\n}\n"
	c := cluster.New(t, s.String())
	c.SetDataDir("b", dataDir)
	c.Start(cluster.ABC...)
	c.Apply(s.String())

	c.Exec("a", cluster.CreateBlocks("cold", 4000)) // small databases are not prewarmed
	// Each table has 24 MB, which is more than shared_buffers.
	files := map[string]string{}
	for _, table := range []string{"first", "second"} {
		c.Exec("a", cluster.CreateBlocks(table, 3000))
		c.Exec("a", "VACUUM FREEZE "+table)
		files[table] = filepath.Join(dataDir, c.Query("a", "SELECT pg_relation_filepath($1::text)", table)[0])
	}
	c.Exec("a", "CREATE EXTENSION pg_buffercache SCHEMA public")
	c.CheckHealthy()
	onB := c.Session("b")
	defer onB.Close()
	onB.Query("SET application_name = 'ramd test'") // it must not count as a reader
	// isBuffered reports whether a table has a quarter of the 2,048 shared buffers of node b.
	isBuffered := func(table string) bool {
		return onB.Query(`SELECT (count(*) > 512)::text FROM public.pg_buffercache
			WHERE relfilenode = pg_relation_filenode($1::text)`, "public."+table)[0] == "true"
	}
	read := func(table string) {
		for range 3 { // until the other table has left shared buffers
			c.Exec("a", cluster.ReadBlocks(table, 3000))
		}
	}
	const warm = 95 // percent; a table may end with unused blocks

	c.Part("a standby follows the hot blocks", func(t *testing.T) {
		testenv.Evict(t, files["first"])
		read("first")
		c.Until("node b has the table in memory", func() bool { return testenv.CachedPercent(t, files["first"]) >= warm })
		c.Until("node b has the table in shared buffers", func() bool { return isBuffered("first") })
		c.Until("the status shows it", func() bool { return strings.Contains(c.CtlOK("status"), "cache 100% warm") })
		if cache := cluster.NodeStatus(c.AwaitConverged(), "c").Cache; cache != nil {
			t.Errorf("node c is never promoted, but reports: %s", cache)
		}
	})
	c.Part("a switchover loads the rest first", func(t *testing.T) {
		onB.Query("SET application_name = 'reader'") // only the switchover may now evict buffers
		read("second")
		testenv.Evict(t, files["second"])
		output := c.CtlOK("switchover", "--to", "b", "--auto-approve")
		if got := testenv.CachedPercent(t, files["second"]); got < warm {
			t.Errorf("the new primary has %d%% of the table in memory", got)
		}
		if !isBuffered("second") {
			t.Error("the new primary does not have the table in shared buffers")
		}
		cluster.CheckContains(t, output, "warming the cache", "load the primary's hot blocks on node b")
	})
	c.Part("one attribute turns it off", func(t *testing.T) {
		prewarms := func(want bool) cluster.Condition {
			return func(s status.Status) error {
				if cache := cluster.NodeStatus(s, "a").Cache; (cache != nil) != want {
					return fmt.Errorf("node a reports %v", cache)
				}
				return nil
			}
		}
		c.Await("the old primary follows the hot blocks", prewarms(true))
		c.Apply(strings.Replace(s.String(), "failover {", "failover {\nprewarm = false", 1))
		c.Await("it has stopped", prewarms(false))
		if output := c.CtlOK("switchover", "--to", "a", "--auto-approve"); strings.Contains(output, "warming") {
			t.Errorf("the switchover has waited for the cache:\n%s", output)
		}
	})
}

func TestNewPrimaryKnowsWhichTablesNeedMaintenance(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: cluster.ABC, Parameters: "autovacuum_naptime = \"2s\"\nmax_prepared_transactions = 1\n"}
	c := cluster.NewHealthy(t, s.WithBackups(cluster.RepositoryAt(url)))
	c.Exec("a", "CREATE TABLE orders AS SELECT 0 AS state FROM generate_series(1, 2000)")
	c.Exec("a", "VACUUM ANALYZE orders")
	c.CtlOK("switchover", "--to", "b", "--auto-approve") // node a keeps its counters, which show no changes

	for i, event := range []struct {
		name  string
		cause func()
	}{
		{"a switchover to a node with old counters", func() { c.CtlOK("switchover", "--to", "a", "--auto-approve") }},
		{"a crash of a server process", func() {
			checkpointer := c.FindProcess("a", "checkpointer")
			if err := syscall.Kill(checkpointer.PID, syscall.SIGKILL); err != nil {
				c.T().Fatal(err)
			}
			c.Until("the server has recovered", func() bool {
				pids, _ := cluster.Column[int](c, "a", "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
				return len(pids) == 1 && pids[0] != checkpointer.PID
			})
		}},
		{"a switchover", func() { c.CtlOK("switchover", "--to", "c", "--auto-approve") }},
		{"a restore", func() {
			c.BackUp()
			c.CtlOK("backup", "point", "here")
			c.Restore("--to-point", "here")
		}},
	} {
		c.Part("after "+event.name, func(t *testing.T) {
			// The lock keeps autovacuum from processing the table before the event.
			old := c.Primary()
			c.ExecIn(old, "postgres", "BEGIN", "LOCK orders IN SHARE UPDATE EXCLUSIVE MODE", "PREPARE TRANSACTION 'hold'")
			c.Exec(old, "UPDATE orders SET state = $1", i+1)
			updatedAt := c.Query(old, "SELECT now()::text")[0]
			event.cause()
			primary := c.AwaitConverged().Primary
			c.Exec(primary, "COMMIT PREPARED 'hold'")
			c.Until("the table has been analyzed and vacuumed", func() bool {
				return c.Query(primary, `SELECT concat(most_common_vals, last_autovacuum > $1::text::timestamptz)
					FROM pg_stats, pg_stat_user_tables WHERE tablename = 'orders' AND relname = 'orders'`,
					updatedAt)[0] == fmt.Sprintf("{%d}t", i+1)
			})
		})
	}
}
