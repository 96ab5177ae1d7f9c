package settings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// queryIn returns the only value of a query in a database of node a.
func queryIn(t *testing.T, c *cluster.Cluster, database, query string) (value string) {
	t.Helper()
	conn := c.ConnectTo("a", database)
	defer conn.Close(t.Context())
	if err := conn.QueryRow(t.Context(), query).Scan(&value); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return value
}

func TestPgCron(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	undeclared := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	if undeclared.BinDir = testenv.Provide(t, "pg_cron"); undeclared.BinDir == "" {
		t.Skip("missing: pg_cron needs a PostgreSQL from Debian's packages")
	}
	declared := undeclared
	declared.Cluster += `role "app" {}
role "reports" {}
database "shop" {
  owner = "app"
  extension "pg_cron" {}
  grant {
    role       = "reports"
    on         = "schema"
    schema     = "cron"
    privileges = ["usage"]
  }
}
`
	c := cluster.NewHealthy(t, declared)
	// A job for @reboot runs at the next start of the server. Any other would wait for up to a minute.
	queryIn(t, c, "shop", "SELECT cron.schedule('@reboot', 'SELECT 42')::text")

	c.Part("the owner of the database and a grantee can schedule jobs", func(t *testing.T) {
		conn := c.ConnectTo("a", "shop")
		defer conn.Close(t.Context())
		for _, role := range []string{"app", "reports"} {
			schedule := fmt.Sprintf(
				"BEGIN; ALTER ROLE %s LOGIN; SET ROLE %[1]s; SELECT cron.schedule('@reboot', 'SELECT 1'); ROLLBACK", role)
			if _, err := conn.Exec(t.Context(), schedule); err != nil {
				t.Fatalf("%s: %v", schedule, err)
			}
		}
	})
	c.Part("a database with pg_cron can be extracted", func(t *testing.T) {
		c.BackUp()
		job := c.Extract("--database", "shop", "--trust-owners")
		if got := queryIn(t, c, "shop_restored", "SELECT command FROM cron.job"); got != "SELECT 42" {
			t.Errorf("the copy has the job %q", got)
		}
		cluster.CheckContains(t, job.Result.Warning, "the copy lacks pg_cron")
	})
	c.Part("jobs run, also after the block is removed", func(t *testing.T) {
		c.Apply(undeclared.String())
		c.CtlOK("restart", "--auto-approve")
		var outcome string
		c.Until("the job has ended", func() bool {
			outcome = queryIn(t, c, "shop", `SELECT coalesce(min(concat(status, ': ', return_message)), '')
				FROM cron.job_run_details WHERE status IN ('succeeded', 'failed')`)
			return outcome != ""
		})
		if !strings.HasPrefix(outcome, "succeeded") {
			t.Errorf("the job has %s", outcome)
		}
	})
	c.Part("pg_cron moves to another database", func(t *testing.T) {
		moved := undeclared
		moved.Cluster += "database \"jobs\" {\n  schema \"cron\" {}\n  extension \"pg_cron\" {}\n}\n"
		r := c.Apply(moved.String())
		cluster.CheckContains(t, r.Stdout+r.Stderr, "create extensions on node a", "restart PostgreSQL on node a  # cron.database_name")
		queryIn(t, c, "jobs", "SELECT count(*)::text FROM cron.job")
	})
}
