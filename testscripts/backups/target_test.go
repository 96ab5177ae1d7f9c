package backups

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestRestoreAroundStatementsThatDoNotRollBack restores to targets near statements that take effect before their commit.
func TestRestoreAroundStatementsThatDoNotRollBack(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	s.Parameters += "autovacuum = \"off\"\n" // its commits would hide the problem
	c := cluster.NewHealthy(t, s)
	c.Exec("a", "CREATE DATABASE shop")
	inShop := func(t *testing.T, sql string) (result string) {
		t.Helper()
		conn := c.ConnectTo("a", "shop")
		defer conn.Close(t.Context())
		results, err := conn.PgConn().Exec(t.Context(), sql).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range results[0].Rows {
			result = string(row[0])
		}
		return result
	}
	now := func() string { return c.Query("a", "SELECT clock_timestamp()::text")[0] }
	inShop(t, "CREATE TABLE orders (n int)")
	c.BackUp()
	// dropAndRecover drops the database, and checks that get recovers it with the rows of its last transaction.
	dropAndRecover := func(t *testing.T, get func(target string)) {
		t.Helper()
		inShop(t, "INSERT INTO orders SELECT generate_series(1, 100)")
		want, target := inShop(t, "SELECT count(*) FROM orders"), now()
		c.Exec("a", "DROP DATABASE shop WITH (FORCE)")
		get(target)
		if got := inShop(t, "SELECT count(*) FROM orders"); got != want {
			t.Errorf("got %s orders, want %s", got, want)
		}
	}

	c.Part("a restore stops before DROP DATABASE", func(t *testing.T) {
		dropAndRecover(t, func(target string) { c.Restore("--to-time", target) })
	})
	c.Part("an extraction stops before DROP DATABASE", func(t *testing.T) {
		dropAndRecover(t, func(target string) {
			c.Extract("--database", "shop", "--as", "shop", "--trust-owners", "--to-time", target)
		})
	})
	c.Part("a restore across CREATE TABLESPACE is rejected before the server stops", func(t *testing.T) {
		c.Exec("a", "CREATE TABLE accounts (n int)")
		c.CtlOK("backup", "point", "before")
		started := c.StartedAt("a")
		newTablespace(t, c, "a")
		rejected := func(reason string, flags ...string) {
			t.Helper()
			c.CtlFails([]string{"nothing was changed", reason}, append([]string{"backup", "restore", "--auto-approve"}, flags...)...)
			if t.Failed() {
				t.FailNow()
			}
		}
		rejected("CREATE TABLESPACE", "--to-time", now())
		rejected("CREATE TABLESPACE")
		rejected("tablespace", "--to-lsn", c.Query("a", "SELECT pg_current_wal_lsn()::text")[0])
		c.CtlOK("backup", "point", "after")
		rejected("CREATE TABLESPACE (at LSN", "--to-point", "after")
		if got := cluster.Restarted(started, c.StartedAt("a")); len(got) > 0 {
			t.Errorf("%v were restarted", got)
		}
		c.Restore("--to-point", "before")
		c.CheckValue("SELECT count(*)::text FROM pg_tablespace WHERE spcname = 'fast'", "0")
	})
}

// TestCopyLeavesTheOriginalsSubscriptionAlone creates a second cluster from the repository of a running subscriber. The
// publisher is another database of that subscriber.
func TestCopyLeavesTheOriginalsSubscriptionAlone(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	s.Parameters += "wal_level = \"logical\"\n"
	s.Postgres = "hba = [\"host upstream feed 127.0.0.0/8 scram-sha-256\"]\n"
	production := cluster.NewHealthy(t, s)
	production.Exec("a", "CREATE DATABASE upstream")
	production.Exec("a", "CREATE ROLE feed LOGIN REPLICATION PASSWORD 'feed'")
	publisher := production.ConnectTo("a", "upstream")
	publish := func(sql string) {
		t.Helper()
		if _, err := publisher.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	publish("CREATE TABLE orders (n int PRIMARY KEY); CREATE PUBLICATION orders FOR TABLE orders")
	publish("SELECT pg_create_logical_replication_slot('orders_feed', 'pgoutput')")
	for _, sql := range []string{
		"CREATE TABLE orders (n int PRIMARY KEY)",
		"CREATE SUBSCRIPTION orders CONNECTION 'host=" + production.Host("a") + " dbname=upstream user=feed password=feed' " +
			"PUBLICATION orders WITH (create_slot = false, slot_name = orders_feed, copy_data = false, synchronous_commit = on)",
		"CREATE FOREIGN DATA WRAPPER remote",
		"CREATE SERVER billing FOREIGN DATA WRAPPER remote",
	} {
		production.Exec("a", sql)
	}
	production.BackUp()
	production.Exec("a", "ALTER SUBSCRIPTION orders DISABLE") // frees the slot, as a restart does

	_, own := cluster.EmptyRepository(t)
	theirs := strings.Replace(cluster.RepositoryAt(url), "main", "theirs", 1)
	staging := cluster.NewIdle(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(own)+theirs+
		"bootstrap {\n  restore {\n    repository = \"theirs\"\n  }\n}\n").String())
	staging.Start("a")
	checkDetached := func(r cluster.Result) {
		t.Helper()
		staging.CheckValue("SELECT format('%s %L', subenabled, subslotname) FROM pg_subscription", "f NULL")
		cluster.CheckContains(t, r.Stderr, "were disabled and detached", "orders in database postgres (slot orders_feed)",
			"foreign servers", "billing")
		if t.Failed() {
			t.FailNow()
		}
	}
	checkDetached(staging.Apply(""))
	cluster.CheckContains(t, staging.CtlOK("events"), "slot orders_feed")
	checkDetached(staging.Ctl("backup", "restore", "--repository", "theirs", "--to-backup-end", "--auto-approve"))

	publish("INSERT INTO orders SELECT generate_series(1, 300)")
	staging.Exec("a", "DROP SUBSCRIPTION orders")
	production.Exec("a", "ALTER SUBSCRIPTION orders ENABLE")
	production.Until("production has received all rows", func() bool {
		return production.Query("a", "SELECT count(*)::text FROM orders")[0] == "300"
	})
}
