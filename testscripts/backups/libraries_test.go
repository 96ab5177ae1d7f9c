package backups

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A library is added after the first backup, writes WAL and a file that is no relation, and is removed again.
func TestBackupsOutliveALibrary(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	library := pgtest.BuildStandIn(t)
	_, url := cluster.EmptyRepository(t)
	preloading := func(libraries string) cluster.Spec {
		s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
		s.Parameters += fmt.Sprintf("dynamic_library_path = %q\nshared_preload_libraries = %q\n", library.Dir+":$libdir", libraries)
		return s
	}
	c := cluster.NewHealthy(t, preloading(""))
	before := c.BackUp()
	c.Apply(preloading("standin").String())
	c.CheckHealthy()
	for _, statement := range pgtest.StandInObjects {
		c.Exec(c.Primary(), statement)
	}
	c.Exec(c.Primary(), "CREATE TABLE indexed AS SELECT n FROM generate_series(1, 100) n")
	c.Exec(c.Primary(), "CREATE INDEX ON indexed (n standin_ops)")
	c.Exec(c.Primary(), "SELECT standin_set(1)")
	c.CheckHealthy()
	during := c.BackUp()
	c.Exec(c.Primary(), "SELECT standin_set(2)")
	c.CtlOK("backup", "point", "two")
	c.Exec(c.Primary(), "SELECT standin_set(3)")
	c.Exec(c.Primary(), "CHECKPOINT")
	c.CheckHealthy()
	// A standby could not start without the library if its last restartpoint preceded a record.
	for _, node := range cluster.Except(cluster.ThreeNodes.Nodes, c.Primary()) {
		c.Exec(node, "CHECKPOINT")
	}
	c.Apply(preloading("").String())
	c.CheckHealthy()
	checkValue := func(t *testing.T, want string, nodes ...string) {
		for _, node := range nodes {
			if got := c.Query(node, "SELECT standin_get()::text")[0]; got != want {
				t.Errorf("on node %s, the file of the library has the value %s, want %s", node, got, want)
			}
		}
	}

	c.Part("a standby is cloned from a backup", func(t *testing.T) {
		node, seq := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0], c.LastEvent()
		starts := c.ServerStarts()[node]
		c.CtlOK("reinit", node, "--from", "backup", "--auto-approve")
		c.CheckHealthy()
		checkValue(t, "3", node)
		if got := c.ServerStarts()[node] - starts; got != 1 {
			t.Errorf("PostgreSQL on %s was started %d times, want once; the events are %v", node, got, c.Since(seq))
		}
	})
	c.Part("the backups are verified with their WAL", func(*testing.T) {
		c.RunJob("verify", before)
		// This check needs the library for the index, and must skip its file.
		c.RunJob("verify", during)
	})
	c.Part("a table is extracted", func(t *testing.T) {
		job := c.Extract("--table", "indexed", "--backup", before, "--to-point", "two")
		cluster.CheckContains(t, fmt.Sprintf("%+v", job), "100 rows")
	})
	c.Part("the cluster is restored", func(t *testing.T) {
		old := c.AwaitConverged()
		result := c.Ctl("backup", "restore", "--auto-approve", "--backup", before, "--to-point", "two")
		cluster.CheckContains(t, result.Stdout+result.Stderr, "does not preload: standin")
		c.CheckRestored(old)
		checkValue(t, "2", cluster.ThreeNodes.Nodes...)
	})
}
