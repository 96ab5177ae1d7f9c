package maintenance

import (
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMajorUpgradeReportsTheStatementsThatFailed(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := cluster.OneNode.OnMajor(t, 15)
	on17 := on15.OnMajor(t, 17)
	on17.Cluster += `
role "app" { parameters = { transaction_timeout = "1h" } }
database "postgres" {
  parameters = { transaction_timeout = "2h" }
  role_settings "app" { parameters = { transaction_timeout = "3h" } }
}
drift { report = ["role.*", "database.*"] }
`
	c := cluster.NewHealthy(t, on15)
	// pg_upgrade creates tables in the order of their names, and ANALYZE without a table follows that order.
	c.Exec("a", `DO $$ BEGIN
		SET search_path = public;
		CREATE EXTENSION unaccent;
		CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN unaccent($1); END';
		CREATE TABLE names AS SELECT 'x'::text AS name;
		CREATE INDEX ON names (plain(name));
		CREATE TABLE others AS SELECT 1 AS n;
		CREATE EXTENSION citext;
		UPDATE pg_extension SET extversion = '0.1' WHERE extname = 'citext'; -- a version without an update path
		END $$`)

	r := c.TryApply(on17.String())
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	c.CheckValue("SELECT count(*)::text FROM pg_stats WHERE tablename = 'others'", "1")
	if r.Code != 1 {
		t.Errorf("apply: %s", r)
	}
	for _, text := range []string{r.Stderr, upgradeOperation(c).Warning, c.CtlOK("events")} {
		cluster.CheckContains(t, text, "2 statements failed", "ANALYZE public.names in database postgres",
			"ALTER EXTENSION citext UPDATE")
	}
	c.Part("parameters that only the new version has are applied after the upgrade", func(*testing.T) {
		c.Until("the role and the database have their parameters", func() bool {
			return c.Query("a", "SELECT count(*)::text FROM pg_db_role_setting WHERE setconfig::text ~ 'transaction_timeout'")[0] == "3"
		})
	})
}
