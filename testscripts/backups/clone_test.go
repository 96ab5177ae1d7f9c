package backups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/cluster"
)

// If a setting such as max_prepared_transactions was lowered after a backup, a standby cloned from that backup needs
// the higher value until it has replayed the change.
func TestStandbyFromABackupIsRestartedNoMoreThanNecessary(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	spec := func(parameters string) string {
		s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
		s.Parameters += parameters
		return s.String()
	}
	c := cluster.New(t, spec("max_prepared_transactions = 5"))
	c.Start(cluster.ThreeNodes.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	rebuild := func(t *testing.T, starts int) {
		node := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0]
		seq, before := c.LastEvent(), c.ServerStarts()[node]
		c.CtlOK("reinit", node, "--from", "backup", "--auto-approve")
		// The cluster may converge before the standby has replayed the change that permits its last restart.
		c.Until("PostgreSQL on "+node+" has been started", func() bool { return c.ServerStarts()[node]-before >= starts })
		c.CheckHealthy()
		if got := c.ServerStarts()[node] - before; got != starts {
			t.Errorf("PostgreSQL on %s was started %d times, want %d", node, got, starts)
		}
		for _, e := range c.Since(seq) {
			if strings.Contains(e.Message, "is stuck") {
				t.Errorf("%s: %s", e.Message, e.Reason)
			}
		}
	}
	c.Part("from before max_prepared_transactions was lowered", func(t *testing.T) {
		c.BackUp()
		c.Apply(spec(""))
		c.CheckHealthy()
		rebuild(t, 2) // first with the old value, then with the new one when the standby has caught up
	})
	c.Part("from before a restore of the whole cluster", func(t *testing.T) {
		c.BackUp()
		c.CtlOK("backup", "point", "here")
		c.Exec(c.Primary(), "CREATE TABLE abandoned (row int)")
		c.ArchiveWAL()
		c.Restore("--to-point", "here")
		c.ArchiveWAL() // without the new timeline's history, a clone would follow the old timeline and be rewound
		rebuild(t, 1)
	})
	c.Part("from the primary, if the repository is lost during the clone", func(t *testing.T) {
		node, seq := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0], c.LastEvent()
		parts, err := filepath.Glob(filepath.Join(dir, "data", "*", "*.pack.*"))
		if err != nil || len(parts) == 0 {
			t.Fatal(parts, err)
		}
		// Keep the file lists, which "ramctrl nodes reinit" checks first.
		move := func(from, to string) {
			for _, part := range parts {
				if err := os.Rename(part+from, part+to); err != nil {
					t.Fatal(err)
				}
			}
		}
		move("", ".lost")
		c.CtlOK("reinit", node, "--from", "backup", "--auto-approve", "--detach")
		c.AwaitEvent(seq, "node "+node+" is stuck")
		c.CtlOK("reinit", node, "--auto-approve", "--timeout", cluster.Timeout.String())
		move(".lost", "")
		c.CheckHealthy()
	})
}
