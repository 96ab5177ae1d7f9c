package backups

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// drop is an element of the output of ramctrl backup drops.
type drop struct {
	Time                          time.Time
	ToLSN                         string `json:"to_lsn"`
	Database                      string
	WholeDatabase                 bool `json:"whole_database"`
	Prepared                      bool
	Dropped, Truncated, Rewritten []string
}

func TestDropsAreListedWithTargetsJustBeforeThem(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	s := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	s.Parameters += "max_prepared_transactions = 1\n"
	c := cluster.NewHealthy(t, s)
	c.Exec("a", "CREATE DATABASE shop")
	c.ExecIn("a", "shop", "CREATE TABLE public.items AS SELECT 1 n")
	c.BackUp()
	conn := c.ConnectTo("a", "postgres")
	for _, sql := range []string{
		"CREATE TABLE draft AS SELECT 1 n; CREATE INDEX i ON draft (n); CREATE TABLE log AS SELECT 1 n",
		"CREATE TABLE parts (n int) PARTITION BY LIST (n); CREATE TABLE part PARTITION OF parts DEFAULT",
		// None of these is listed.
		"DROP INDEX i", "BEGIN; DROP TABLE log; ROLLBACK", "CREATE TEMP TABLE t ()", "DROP TABLE t",
		"CREATE ROLE r", "DROP ROLE r", "CREATE DATABASE other",

		"VACUUM FULL log",
		"TRUNCATE log; INSERT INTO log VALUES (2)",
		"BEGIN; DROP TABLE parts; PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'",
		"ALTER TABLE draft RENAME TO orders",
		// This commit record has subtransactions, and spans pages.
		`DO $$ BEGIN DROP TABLE orders;
			FOR i IN 1..3000 LOOP BEGIN INSERT INTO log VALUES (0); EXCEPTION WHEN OTHERS THEN END; END LOOP; END $$`,
		"ALTER DATABASE shop ALLOW_CONNECTIONS false", "DROP DATABASE shop WITH (FORCE)",
	} {
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
	c.ArchiveWAL()
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	command := func(name string, args ...string) []string {
		return append([]string{"backup", name, "--repository", url, "--bin-dir", installed.Dir}, args...)
	}
	var drops []drop
	c.CtlJSON(&drops, command("drops")...)
	want := []drop{
		{Database: "shop", WholeDatabase: true},
		{Database: "postgres", Dropped: []string{"public.orders"}},
		{Database: "postgres", Dropped: []string{"public.part"}, Prepared: true},
		{Database: "postgres", Truncated: []string{"public.log"}},
		{Database: "postgres", Rewritten: []string{"public.log"}},
	}
	if diff := cmp.Diff(want, drops, cmpopts.IgnoreFields(drop{}, "Time", "ToLSN")); diff != "" {
		t.Fatalf("drops (-want +got):\n%s", diff)
	}
	database, orders, truncation := drops[0], drops[1], drops[3]

	c.Part("the period selects by the time of the commit", func(t *testing.T) {
		at := c.Query("a", "SELECT pg_xact_commit_timestamp(xmin)::text FROM log WHERE n = 2")[0]
		var found []drop
		c.CtlJSON(&found, command("drops", "--quick", "--since", at, "--until", at)...)
		if len(found) != 1 || found[0].ToLSN != truncation.ToLSN {
			t.Errorf("got %+v, want only the truncation", found)
		}
	})
	c.Part("a dropped database is opened and extracted", func(t *testing.T) {
		args := command("open", "--to-lsn", database.ToLSN, "--database", "shop", "--", "psql", "-Atc", "TABLE items")
		if got := c.CtlOK(args...); got != "1\n" {
			t.Errorf("got the rows %q, want 1", got)
		}
		c.Extract("--database", "shop", "--to-lsn", database.ToLSN, "--trust-owners")
	})
	c.Part("a truncated table is extracted", func(*testing.T) {
		c.Extract("--table", "log", "--to-lsn", truncation.ToLSN)
		c.CheckValue("SELECT sum(n)::text FROM log_restored", "1")
	})
	c.Part("a restore omits only the commit at its target", func(*testing.T) {
		c.Restore("--to-lsn", orders.ToLSN)
		c.CheckValue("SELECT concat((TABLE orders), (TABLE log))", "12")
	})
	c.Part("the search follows the new timeline", func(t *testing.T) {
		c.Exec("a", "TRUNCATE orders")
		c.ArchiveWAL()
		since := command("drops", "--since", orders.Time.Format(time.RFC3339Nano))
		got := c.CtlOK(since...)
		cluster.CheckContains(t, got, "--to-lsn", "database postgres: truncated public.orders")
		if cluster.HasLine(got, []string{"dropped"}) {
			t.Errorf("abandoned commits are listed:\n%s", got)
		}
	})
	c.Part("damaged or missing WAL is an error", func(t *testing.T) {
		segments, _ := filepath.Glob(filepath.Join(dir, "wal", "0*", "*", "0*"))
		last := slices.Max(segments)
		c.Exec("a", "DROP TABLE orders")
		c.ArchiveWAL()
		if err := os.Truncate(last, 100); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{"the list is incomplete", "damaged"}, command("drops", "--quick")...)
		c.Stop("a") // ramd would upload the segment again
		if err := os.Remove(last); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{"the list is incomplete", "lacks WAL file"}, command("drops", "--quick")...)
	})
}

func TestWithoutAnArchiveTheAdviceIsToAddOne(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.OneNode
	s.Cluster += cluster.RepositoryAt(url)
	c := cluster.NewHealthy(t, s)
	c.BackUp()

	const advice = "the cluster archives no WAL; add archive {"
	cluster.CheckContains(t, c.Ctl("backup", "drops", "--data-dir", c.StateDir("a")).String(), advice)
	c.CtlFails([]string{advice}, "backup", "open", "--data-dir", c.StateDir("a"), "--to-time", "2099-01-01 00:00:00", "--", "true")
}
