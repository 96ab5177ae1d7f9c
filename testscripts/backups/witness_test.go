package backups

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/testscripts/cluster"
)

func TestWALWitnessFollowsTheCluster(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}}.WithBackups(cluster.RepositoryAt(url))
	c := cluster.NewHealthy(t, s)
	withWAL := s
	withWAL.Node = map[string]string{"w": "wal = true\nwal_limit = \"64MB\""}
	c.Part("wal = true is added", func(*testing.T) {
		c.Apply(withWAL.String())
		c.CheckHealthy()
	})
	c.Part("switchover", func(*testing.T) {
		c.CtlOK("switchover", "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("restore", func(*testing.T) {
		c.BackUp()
		c.Restore("--backup", "latest", "--to-backup-end")
		c.CheckHealthy()
	})
	c.Part("archived WAL makes room while the standby is down", func(*testing.T) {
		primary := c.Primary()
		standby := cluster.Except([]string{"a", "b"}, primary)[0]
		c.KillTree(standby)
		for range 20 { // more segments than the limit permits
			c.Exec(primary, "SELECT pg_switch_wal()")
			c.Exec(primary, "SELECT pg_logical_emit_message(true, 'p', 'commit')")
		}
		c.Start(standby)
		c.CheckHealthy()
	})
	c.Part("wal = true is removed", func(t *testing.T) {
		c.Apply(s.String())
		c.CheckHealthy()
		if _, err := os.Stat(filepath.Join(c.StateDir("w"), "wal")); !os.IsNotExist(err) {
			t.Errorf("the stored WAL was not deleted: %v", err)
		}
	})
}
