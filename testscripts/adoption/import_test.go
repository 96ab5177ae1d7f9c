package adoption

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// The spec that "ramctrl spec import" prints can be applied unchanged. The servers keep their settings and addresses.
func TestImportedSpecIsApplied(t *testing.T) {
	cluster.NeedRoot(t) // so that PostgreSQL runs as a separate user
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	c.InitUnmanaged("a")
	// The superuser has another name, and postgres only replicates.
	c.SQLUnmanaged("a", "postgres", "CREATE ROLE helper SUPERUSER LOGIN")
	c.SQLUnmanaged("a", "helper", "ALTER ROLE postgres RENAME TO admin; CREATE ROLE postgres LOGIN REPLICATION")
	c.SQLUnmanaged("a", "admin", "DROP ROLE helper")
	for _, name := range []string{"b", "c"} {
		c.CloneUnmanaged("a", name)
	}
	// As on Debian, only the PostgreSQL system user can log in as superuser without a password.
	for _, name := range cluster.ThreeNodes.Nodes {
		c.Prepend(name, "pg_hba.conf", "local all admin peer map=dba\nlocal all all peer\n")
		c.Prepend(name, "pg_ident.conf", "dba postgres admin\n")
		c.PgCtl(name, "reload")
	}
	imported := c.Import(fmt.Sprintf("host=%s,%s,%s user=admin dbname=postgres", c.Host("a"), c.Host("b"), c.Host("c")),
		cluster.ThreeNodes.Nodes...)
	c.SetSpec(imported)
	c.Start("a", "b", "c")
	c.AwaitFormed()
	plan := c.CtlOK("plan", c.SpecFile("a"))
	want := []string{"cluster_name", "restart_after_crash", "wal_log_hints"}  // the other settings keep their imported values
	if c.SQLUnmanaged("a", "admin", "SHOW password_encryption")[0] == "md5" { // the default of PostgreSQL 13
		want = slices.Insert(want, 1, "password_encryption")
	}
	if changed := changedSettings(plan); !slices.Equal(changed, want) {
		t.Errorf("the plan changes the settings %q", changed)
	}
	writer := workload.StartWriter(t, c, "a", "b", "c")
	c.Apply(imported)
	c.CheckHealthy()
	writer.End()
	writer.CheckLedger(t, c, "a", "b", "c")
	if got := c.Query("a", "SHOW work_mem"); got[0] != "7MB" {
		t.Errorf("work_mem is %s, want 7MB", got)
	}
	postmasters := c.Postmasters()
	c.Apply(strings.Replace(imported, `"7MB"`, `"8MB"`, 1))
	if got := c.Query("a", "SHOW work_mem"); got[0] != "8MB" || c.Postmasters() != postmasters {
		t.Errorf("work_mem is %s; the servers were %s, and are %s", got, postmasters, c.Postmasters())
	}
	for _, name := range cluster.ThreeNodes.Nodes {
		if _, err := os.Stat(filepath.Join(c.Dir(name), "outside", ".s.PGSQL.5432")); err != nil {
			t.Errorf("the socket is not in its original directory: %v", err)
		}
	}
	if t.Failed() {
		t.Logf("%s\n%s", imported, plan)
	}
}
