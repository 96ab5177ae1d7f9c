package backups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestWALWitnessFollowsTheCluster(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}}.WithBackups(cluster.RepositoryAt(url))
	s = s.WithFailover()
	c := cluster.NewHealthy(t, s)
	withWAL := s
	withWAL.Node = map[string]string{"w": "wal = true\nwal_limit = \"64MB\""}
	c.Part("without WAL on the witness, a restore waits for the clone of a standby that could not stage", func(t *testing.T) {
		obstacle := c.DataDir("b") + ".ram-restore"
		if err := os.MkdirAll(filepath.Join(obstacle, "not ours"), 0o755); err != nil {
			t.Fatal(err)
		}
		c.BackUp()
		r := c.Ctl("backup", "restore", "--to-backup-end", "--auto-approve")
		cluster.CheckContains(t, r.Stdout+r.Stderr, "too few standbys have the restored data")
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
	})
	c.Part("wal = true is added", func(*testing.T) {
		c.Apply(withWAL.String())
		c.CheckHealthy()
	})
	c.Part("switchover", func(*testing.T) {
		c.CtlOK("switchover", "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("WAL that only the witness had is archived after a failover", func(t *testing.T) {
		c.BackUp()
		primary := c.Primary()
		standby := cluster.Except([]string{"a", "b"}, primary)[0]
		c.KillTree(standby)
		if err := os.Rename(dir, dir+".away"); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			c.Exec(primary, "SELECT pg_switch_wal()")
			c.Write()
		}
		c.KillTree(primary)
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Fatal(err)
		}
		c.Start(standby)
		c.AwaitNewPrimary(primary)
		c.Write()
		c.CtlOK("backup", "point", "after")
		c.Until("the new primary has archived its WAL", func() bool {
			return len(c.Query(standby, "SELECT name FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")) == 0
		})
		c.WipeData(primary) // it must not supply the WAL
		c.Start(primary)
	})
	c.Part("a restore replays that WAL", func(*testing.T) {
		c.Restore("--backup", "latest", "--to-point", "after")
		c.CheckHealthy()
	})
	c.Part("the witness confirms commits after a restore without the standby", func(t *testing.T) {
		c.BackUp()
		before := c.AwaitConverged()
		standby := cluster.Except([]string{"a", "b"}, before.Primary)[0]
		c.KillTree(standby)
		c.Until("the restore is accepted", func() bool { // the Raft leader may have been lost
			return c.Ctl("backup", "restore", "--to-backup-end", "--auto-approve", "--detach").Code == 0
		})
		c.Until("the restored primary runs", func() bool {
			s, _ := c.Status()
			return s.Timeline > before.Timeline
		})
		cluster.CheckContains(t, c.Query(before.Primary, "SHOW synchronous_standby_names")[0], "ANY 1", "w")
		mark(t, c, before.Primary, "confirmed")
		c.Start(standby)
		c.CheckHealthy()
	})
	c.Part("archived WAL makes room while the standby is down, and a failover fetches it", func(t *testing.T) {
		primary := c.Primary()
		standby := cluster.Except([]string{"a", "b"}, primary)[0]
		c.KillTree(standby)
		for range 20 { // more segments than the limit permits
			c.Exec(primary, "SELECT pg_switch_wal()")
			c.Exec(primary, "SELECT pg_logical_emit_message(true, 'p', 'commit')")
		}
		c.Write()
		c.KillTree(primary)
		c.Start(standby)
		c.AwaitNewPrimary(primary)
		c.Write()
		c.Start(primary)
		c.CheckHealthy()
	})
	c.Part("wal = true is removed", func(t *testing.T) {
		c.Apply(s.String())
		c.CheckHealthy()
		if _, err := os.Stat(filepath.Join(c.StateDir("w"), "wal")); !os.IsNotExist(err) {
			t.Errorf("the stored WAL was not deleted: %v", err)
		}
	})
	c.Part("a witness that leaves the cluster deletes its WAL", func(t *testing.T) {
		testenv.Nightly(t)
		c.Apply(withWAL.String())
		c.CheckHealthy()
		stored := filepath.Join(c.StateDir("w"), "wal")
		c.Until("the witness stores WAL", func() bool {
			files, _ := os.ReadDir(stored)
			return len(files) > 0
		})
		c.Apply(s.Without("w").String(), "--allow-destroy")
		c.Until("the witness reports its removal", func() bool {
			return strings.Contains(c.Ramd("w", "status").Stderr, "rm -r")
		})
		if _, err := os.Stat(stored); !os.IsNotExist(err) {
			t.Errorf("the stored WAL was not deleted: %v", err)
		}
		c.Stop("w")
		c.CheckHealthy()
	})
}

func TestWALWitnessThatLostItsSlotConfirmsAfterAFailover(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{
		Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"},
		Parameters: "max_slot_wal_keep_size = \"32MB\"\nwal_keep_size = \"0\"",
	}
	c := cluster.NewHealthy(t, s.WithFailover())
	c.KillTree("w")
	c.Until("commits no longer wait for the witness", func() bool {
		names, _ := cluster.Column[string](c, "a", "SHOW synchronous_standby_names")
		return len(names) == 1 && !strings.Contains(names[0], "ram_w")
	})
	stored := c.Query("a", "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	c.Until("the data nodes have removed the WAL that follows that of the witness", func() bool {
		c.Exec("a", "SELECT pg_switch_wal()")
		c.Write()
		kept := 0
		for _, node := range []string{"a", "b"} {
			c.Exec(node, "CHECKPOINT")
			kept += len(c.Query(node, "SELECT name FROM pg_ls_waldir() WHERE name <= $1", stored))
		}
		return kept == 0
	})
	c.KillTree("a")
	c.Start("w")
	c.AwaitNewPrimary("a")
	c.Until("the witness confirms commits", func() bool {
		return len(c.Query("b", "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' AND flush_lsn IS NOT NULL")) == 1
	})
	c.Write()
	c.Start("a")
	c.CheckHealthy()
}

func TestFailoverFetchesWALFromAStandbyThatIsNeverPromoted(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: cluster.ABC, Node: map[string]string{"c": "priority = 0"}, Cluster: async}
	c := cluster.NewHealthy(t, s)
	c.KillTree("b")
	c.Write()
	const count = "SELECT count(*)::text FROM ledger"
	want := c.Query("a", count)[0]
	c.Until("node c has the row", func() bool { return c.Query("c", count)[0] == want })
	c.KillTree("a")
	c.Start("b")
	c.Until("a failover is accepted", func() bool {
		return c.Ctl("failover", "--accept-data-loss", "--old-primary-stopped", "--auto-approve", "--detach").Code == 0
	})
	if got := c.Query(c.AwaitNewPrimary("a"), count)[0]; got != want {
		t.Errorf("the new primary has %s of %s rows", got, want)
	}
	c.Start("a")
	c.CheckHealthy()
}
