package differences

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// findsStem is true with initdb's text search configuration, and false with PostgreSQL's built-in one.
const findsStem = "SELECT (to_tsvector('running dogs') @@ to_tsquery('dog'))::text"

// The nodes share a machine and a port, so only the first gets the default socket. The others must start without it.
func TestHabitsOfAnAdministrator(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(pgtest.FreePort(t))
	sh := newShell(t, pgtest.Major(t), "PGPORT="+port)
	_, url := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)).OnMajor(t, pgtest.Major(t)).WithFailover()
	s.Lease = time.Minute
	s.Parameters += `shared_preload_libraries = "pg_stat_statements"`
	ports := "ports { postgres = " + port + " }"
	s.Node = map[string]string{"a": ports, "b": ports, "c": ports}
	c := cluster.New(t, s.String())
	c.Start(s.Nodes...)
	c.Apply("")
	c.AwaitConverged()
	socket := filepath.Join(sh.sql(t, "postgres", `\echo :HOST`), ".s.PGSQL."+port)
	t.Cleanup(func() { os.Remove(socket); os.Remove(socket + ".lock") })

	c.Part("pg_stat_statements has no statement of ram", func(t *testing.T) {
		c.BackUp()
		sh.sql(t, "postgres", "CREATE EXTENSION pg_stat_statements")
		if got := sh.sql(t, "postgres", "SELECT query FROM pg_stat_statements"); got != "CREATE EXTENSION pg_stat_statements" {
			t.Errorf("want only the test's statement, got:\n%s", got)
		}
	})
	c.Part("local tools need no host and no password", func(t *testing.T) {
		cluster.CheckContains(t, sh.run(t, "pg_dumpall", "-w", "--globals-only"), "CREATE ROLE postgres")
		dir := c.Dir("copy")
		must(t, sh.User.WithRoot().MakeDir(dir))
		sh.run(t, "pg_basebackup", "-w", "--checkpoint=fast", "--no-sync", "-D", dir)
	})
	c.Part("pgraft finds ramd among several sockets", func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("only root can install the extension's files")
		}
		if got := sh.sql(t, "postgres", "CREATE EXTENSION pgraft; SELECT pgraft_is_leader()"); got != "t" {
			t.Errorf("pgraft_is_leader returns %q on the primary", got)
		}
	})
	c.Part("the log names the user and the database", func(t *testing.T) {
		sh.sql(t, "template1", "DO $$ BEGIN RAISE LOG 'greeting'; END $$")
		c.Until("the log has the line", func() bool {
			return strings.Contains(c.CtlOK("logs", "--node", "a"), "postgres@template1 LOG:  greeting")
		})
	})
	c.Part("a new cluster from its backup searches like a plain server", func(t *testing.T) {
		restored := cluster.OneNode.OnMajor(t, pgtest.Major(t))
		restored.Cluster += cluster.RepositoryAt(url) + "bootstrap {\nrestore {\nrepository = \"main\"\n}\n}\n"
		cluster.NewHealthy(t, restored).CheckValue(findsStem, "true")
	})
}
