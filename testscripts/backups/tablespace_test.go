package backups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// newTablespace creates a tablespace on a node and moves a table into it.
func newTablespace(t *testing.T, c *cluster.Cluster, node string) (location string) {
	t.Helper()
	location = filepath.Join(c.Dir(node), "fast disk")
	if err := os.Mkdir(location, 0o700); err != nil {
		t.Fatal(err)
	}
	c.ChownToOwner(node, location)
	c.Exec(node, "CREATE TABLESPACE fast LOCATION '"+location+"'")
	c.Exec(node, "ALTER TABLE accounts SET TABLESPACE fast")
	return location
}

func checkSameContents(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	if diff := cmp.Diff(c.Contents("a"), c.Contents("b")); diff != "" {
		t.Errorf("contents (-a +b):\n%s", diff)
	}
}

func TestTablespacesAreBackedUpAndCloned(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	one := cluster.Spec{Nodes: []string{"a"}, Cluster: "replication {\n  mode = \"async\"\n}\n"}
	one.Parameters = "autovacuum = \"off\"\n"
	c := cluster.NewHealthy(t, one.WithBackups(cluster.RepositoryAt(url)).WithFailover())
	workload.CreateAccounts(c, "a", 2)
	location := newTablespace(t, c, "a")

	c.Part("a standby is cloned", func(t *testing.T) {
		c.Apply(one.With("b").WithBackups(cluster.RepositoryAt(url)).String(), "--detach")
		c.Start("b")
		c.CheckHealthy()
		checkSameContents(t, c)
	})
	c.Part("a second clone replaces the first", func(t *testing.T) {
		c.CtlOK("reinit", "b", "--auto-approve")
		c.CheckHealthy()
		checkSameContents(t, c)
	})
	c.Part("a superuser in SQL is not root", superuserIsNotRoot(c))
	c.Part("a backup is verified", func(t *testing.T) {
		c.CtlOK("backup", "verify", c.BackUp())
	})
	c.Part("the cluster is restored to a restore point", func(t *testing.T) {
		want := c.Contents("a")
		c.CtlOK("backup", "point", "before")
		c.Exec("a", "DELETE FROM accounts")
		c.Restore("--to-point", "before")
		checkContents(t, c, want)
	})
	c.Part("a forged backup in an unencrypted repository does not act as root", forgedBackupIsNotRoot(c, url))
	c.Part("a standby is cloned from the backup", func(t *testing.T) {
		c.CtlOK("reinit", "b", "--from", "backup", "--auto-approve")
		// The WAL since the previous restore records higher limits, such as max_connections. Node b needs those values
		// until it has replayed the record that lowers them, and each change requires a restart.
		c.Until("node b has stopped restarting", func() bool {
			last := c.LastEvent()
			c.AwaitReports()
			return c.LastEvent() == last
		})
		c.CheckHealthy()
		checkSameContents(t, c)
	})
	c.Part("replaced directories are deleted on request", func(t *testing.T) {
		c.Until("the old data directory of b is gone", func() bool { return len(c.SetAsideDirs("b")) == 0 })
		checkTablespaceDirs(t, location, 3) // one per node, plus the directory that the restore replaced on a
		cleanNode(t, c, "a")
		checkTablespaceDirs(t, location, 2)
	})
	c.Part("writes to a manually promoted standby are not lost silently", promotedManually(c))
	checkTablespaceDirs(t, location, 2)
}

// checkTablespaceDirs checks the number of directories that exist for a tablespace location on this host.
func checkTablespaceDirs(t *testing.T, location string, want int) {
	t.Helper()
	dirs, err := filepath.Glob(strings.ReplaceAll(location, "[", "?") + "*")
	if err != nil || len(dirs) != want {
		t.Errorf("tablespaces are in %q, want %d", dirs, want)
	}
}
