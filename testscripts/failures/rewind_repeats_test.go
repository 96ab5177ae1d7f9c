package failures

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// An unreadable directory stands in for any cause that makes pg_rewind fail before its first change, with a message that
// ram does not recognize.
func TestNodeIsClonedIfItsRewindKeepsFailing(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: cluster.ABC, AutoFailover: true})
	old := c.Primary()
	c.Write()
	c.WriteUnreplicated(old)
	c.KillTree(old)
	c.AwaitNewPrimary(old)
	path := filepath.Join(c.DataDir(old), "pg_serial", "unreadable")
	if err := os.Mkdir(path, 0); err != nil {
		t.Fatal(err)
	}

	before := c.LastEvent()
	c.Start(old)
	c.AwaitEvent(before, "clone node "+old, "pg_rewind", "unreadable")
	c.Until("node "+old+" has been cloned", func() bool {
		replaced, _ := filepath.Glob(c.DataDir(old) + ".ram-*/pg_serial/unreadable")
		_, err := os.Stat(path)
		return os.IsNotExist(err) && (len(replaced) == 0 || os.Remove(replaced[0]) == nil)
	})
	c.CheckHealthy()
}
