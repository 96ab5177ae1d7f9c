package interfaces

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// declaresObjects declares one object of each type, reverts drift, and imports the result. Finally it applies base
// again.
func declaresObjects(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	s := base
	s.Cluster += fmt.Sprintf(strings.Replace(cluster.OrdersBlocks, "password_file", "password", 1),
		cluster.Encrypted(t, c.CtlEnv(), "1"), `
    encoding = "UTF8"
    extension "hstore" { schema = "sales" }
    publication "cdc" { tables = ["sales.invoices"] }
    grant {
      role       = "public"
      on         = "database"
      privileges = ["connect"]
    }`)
	c.Apply(s.String())
	primary := c.Primary()
	c.ExecIn(primary, "orders",
		"CREATE TABLE sales.invoices (); GRANT ALL ON sales.invoices TO readers; REVOKE readers FROM app")
	// An apply could race with the periodic check for drift, so the test waits for that check instead.
	c.Until("the drift is reverted", func() bool {
		return c.Ctl("plan", "--detailed-exitcode").Code == 0
	})
	c.ExecIn(primary, "orders", `DO $$ BEGIN
		ASSERT has_table_privilege('app', 'sales.invoices', 'select') AND NOT has_table_privilege('app', 'sales.invoices', 'insert');
		ASSERT NOT has_database_privilege('readers', 'orders', 'temporary') AND to_regtype('sales.hstore') IS NOT NULL;
		ASSERT (SELECT count(*) = 1 FROM pg_publication_tables);
	END $$`)
	c.CheckHealthy()
	c.CheckImportedObjects(base, `role "app"`, `extension "hstore"`, `["sales.invoices"]`)
	c.Apply(base.String())
	c.CheckHealthy()
}
