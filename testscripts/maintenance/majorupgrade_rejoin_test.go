package maintenance

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Until ramd has rejoined, it knows only the spec with which the cluster was created. PostgreSQL keeps running.
func TestNodeRejoinsWithAStartupSpecFromBeforeAMajorUpgrade(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"}}
	c := cluster.NewHealthy(t, s.OnMajor(t, 17))
	c.Apply(s.OnMajor(t, 18).String())
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	c.CheckHealthy()

	standby := cluster.Except([]string{"a", "b"}, c.Primary())[0]
	c.Stop(standby)
	raft := filepath.Join(c.StateDir(standby), "raft")
	if err := os.Rename(raft, raft+".old"); err != nil {
		t.Fatal(err)
	}
	mark := c.MarkLogs()
	c.Start(standby)
	c.AwaitLogMatch(mark, regexp.MustCompile("admitted to the cluster"))
	c.Write()
	c.CheckHealthy()
	checkServerVersion(t, c, "18", "a", "b")
}
