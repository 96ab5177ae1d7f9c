package failures

import (
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A crashed standby replays the copy of a database again, although its template is gone.
func TestCrashedStandbyKeepsACopiedDatabase(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	c.Exec("a", "CREATE DATABASE original")
	original := c.ConnectTo("a", "original")
	if _, err := original.Exec(t.Context(), "CREATE TABLE orders AS SELECT generate_series(1, 1000)"); err != nil {
		t.Fatal(err)
	}
	original.Close(t.Context())
	awaitReplay := func() {
		end := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
		c.Until("node b has replayed the WAL", func() bool {
			return c.Query("b", "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text")[0] == "true"
		})
	}
	// The recovery must not create the template again.
	c.Exec("a", "CHECKPOINT")
	awaitReplay()
	c.Exec("b", "CHECKPOINT")

	strategy := ""
	if pgtest.Major(t) >= 15 { // it is the only one before
		strategy = " STRATEGY FILE_COPY"
	}
	c.Exec("a", "CREATE DATABASE shop TEMPLATE original"+strategy)
	c.Exec("a", "DROP DATABASE original")
	awaitReplay()
	c.KillTree("b")
	c.Start("b")
	c.CheckHealthy()

	shop := c.ConnectTo("b", "shop")
	defer shop.Close(t.Context())
	var orders int
	if err := shop.QueryRow(t.Context(), "SELECT count(*) FROM orders").Scan(&orders); err != nil || orders != 1000 {
		t.Errorf("node b has %d of 1000 orders; error: %v", orders, err)
	}
}
