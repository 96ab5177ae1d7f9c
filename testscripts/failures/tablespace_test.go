package failures

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// PostgreSQL starts without the files of a tablespace, and its replay creates those that it needs.
func TestStandbyWhoseTablespaceIsNotMounted(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}, Cluster: "replication {\n  mode = \"async\"\n}\n"}
	c := cluster.NewHealthy(t, one)
	location := filepath.Join(c.Dir("a"), "disk")
	makeDir := func(path string) {
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		c.ChownToOwner("a", path)
	}
	makeDir(location)
	c.Exec("a", "CREATE TABLESPACE disk LOCATION '"+location+"'")
	c.Exec("a", "CREATE TABLE orders TABLESPACE disk AS SELECT generate_series(1, 10000) id")
	c.Apply(one.With("b", "c").String(), "--detach")
	c.Start("b", "c")
	c.CheckHealthy()
	disk := c.Query("b", "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'disk'")[0]

	stopNode(t, c, "b")
	if err := os.Rename(disk, disk+".unmounted"); err != nil {
		t.Fatal(err)
	}
	makeDir(disk)
	c.Exec("a", "INSERT INTO orders VALUES (0)")
	c.Start("b")
	c.Until("status names the missing tablespace", func() bool {
		if c.Postmaster("b") != 0 {
			c.CheckHealthy()
			t.Fatalf("node b is healthy with %s rows, want 10001", c.Query("b", "SELECT count(*)::text FROM orders"))
		}
		return strings.Contains(c.Ctl("status").Stdout, "a tablespace is missing")
	})

	if err := syscall.Rename(disk+".unmounted", disk); err != nil { // it fails if anything was written there
		t.Fatal(err)
	}
	c.CheckHealthy()
	wantClones(t, c, "b", 1)
	if got := c.Query("b", "SELECT count(*)::text FROM orders")[0]; got != "10001" {
		t.Errorf("node b has %s of 10001 orders", got)
	}
}
