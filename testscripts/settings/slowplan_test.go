package settings

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Locks make the comparison of the catalogs as slow as hundreds of databases do: each costs the lock timeout of 2 s.
func TestPlanWaitsForASlowComparison(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.OneNode
	s.Cluster += "drift { interval = \"1h\" }\nrole \"app\" {}\ndatabase \"d1\" {}\ndatabase \"d2\" {}\ndatabase \"d3\" {}\n" +
		"database \"d4\" {}\ndatabase \"shop\" { encoding = \"UTF8\" }\n"
	c := cluster.NewHealthy(t, s)
	changed := strings.Replace(s.String(), "UTF8", "LATIN1", 1)
	lock := func(t *testing.T, database, tables string) {
		if _, err := c.ConnectTo("a", database).Exec(t.Context(), "BEGIN; LOCK "+tables); err != nil {
			t.Fatal(err)
		}
	}
	check := func(t *testing.T, r cluster.Result, code int, want string) {
		t.Helper()
		if r.Code != code || !strings.Contains(r.String(), want) {
			t.Errorf("got %s, want exit code %d and %q", r, code, want)
		}
	}

	c.Part("a slow comparison is awaited", func(t *testing.T) {
		for _, database := range []string{"d1", "d2", "d3", "d4"} {
			lock(t, database, "pg_extension, pg_publication, pg_default_acl")
		}
		c.Exec("a", "ALTER ROLE app SUPERUSER")
		check(t, c.Ctl("plan", c.ApplyFile(s.String())), 0, "NOSUPERUSER")
		check(t, c.Ctl("plan", c.ApplyFile(changed)), 1, "cannot change")
	})
	c.Part("a comparison that fails has not passed", func(t *testing.T) {
		lock(t, "postgres", "pg_shdepend") // a lock on a catalog that the planner reads would make the server appear hung
		check(t, c.Ctl("plan", c.ApplyFile(s.String()), "--detailed-exitcode"), 1, "were not compared")
		check(t, c.TryApply(changed), 1, "were not compared")
	})
}
