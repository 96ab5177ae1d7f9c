package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestArchiveHasNoGapAfterFailovers(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	receiver := cluster.NewReceiver(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	s.Cluster += receiver.Block()
	c := cluster.NewHealthy(t, s.WithFailover())
	workload.CreateAccounts(c, c.Primary(), 1)
	first := c.BackUp()
	c.Part("a standby fetches the WAL that it needs for consistency from the archive", func(t *testing.T) {
		becomesConsistentFromArchive(t, c)
	})
	var atTarget map[string]string
	var target string

	for round := range 2 {
		c.Part(fmt.Sprintf("failover %d, of a primary whose WAL is not archived", round+1), func(t *testing.T) {
			s, seq := c.AwaitConverged(), c.LastEvent()
			lost := s.Primary
			withoutRepository(t, dir, func() {
				w := startWriter(t, c, lost)
				for range 3 {
					c.Query(lost, "SELECT pg_switch_wal()::text")
				}
				mark(t, c, lost, fmt.Sprint("before ", round))
				c.KillTree(lost)
				w.end()
			})
			c.Await("another node is the primary", func(now status.Status) error {
				if now.Primary == "" || now.Primary == lost || now.Term <= s.Term {
					return fmt.Errorf("the primary is %q", now.Primary)
				}
				return nil
			})
			c.Start(lost)
			c.CheckHealthy()
			if round == 0 {
				checkNotified(t, c, receiver, seq)
				c.CheckHealthy()
				checkNotifiedWithoutQuorum(t, c, receiver)
				c.CheckHealthy()
			}
			primary := c.Primary()
			one := mark(t, c, primary, fmt.Sprint("after ", round))
			atTarget = c.Contents(primary)
			target = between(one, mark(t, c, primary, fmt.Sprint("later ", round)))
		})
	}
	c.Part("the recovery range extends to the last timeline", func(t *testing.T) {
		c.ArchiveWAL()
		s := c.AwaitConverged()
		detail := backupOf(c, first)
		if r := detail.Range; r == nil || r.Gap != "" || r.Timeline != s.Timeline || detail.Timeline >= s.Timeline {
			t.Errorf("the recovery range of the backup of timeline %d is %+v, the cluster is on timeline %d",
				detail.Timeline, r, s.Timeline)
		}
	})
	c.Part("every node releases its WAL", func(*testing.T) {
		for _, node := range s.Nodes {
			c.Until("node "+node+" has no WAL waiting for the archive", func() bool {
				return c.Query(node, "SELECT count(*)::text FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")[0] == "0"
			})
		}
	})
	c.Part("a backup from before the failovers is restored to a time after them", func(t *testing.T) {
		c.Restore("--to-time", target)
		checkContents(t, c, atTarget)
	})
	c.Part("a standby is backed up while the first checkpoint after a failover takes minutes", func(t *testing.T) {
		c.Exec(c.Primary(), "UPDATE accounts SET balance = balance + 1") // so that the checkpoint has much to write
		c.CheckHealthy()
		before := c.AwaitConverged()
		lost := before.Primary
		c.KillTree(lost)
		var standby string
		c.Await("a standby follows another primary", func(now status.Status) error {
			if now.Primary == "" || now.Primary == lost {
				return fmt.Errorf("the primary is %q", now.Primary)
			}
			standby = cluster.Except(cluster.ThreeNodes.Nodes, lost, now.Primary)[0]
			if n := cluster.NodeStatus(now, standby); !n.Healthy || n.Timeline <= before.Timeline {
				return fmt.Errorf("%s is on timeline %d: %s", standby, n.Timeline, n.Reason)
			}
			return nil
		})
		id := c.BackUp("--from", standby)
		c.Start(lost)
		c.CheckHealthy()
		if b := backupOf(c, id); b.Role != "standby" || b.Timeline <= before.Timeline {
			t.Errorf("the backup is of a %s on timeline %d", b.Role, b.Timeline)
		}
		c.CtlOK("backup", "verify", id)
	})
}

// becomesConsistentFromArchive starts a standby that needs WAL to become consistent, after the primary has removed that
// WAL.
func becomesConsistentFromArchive(t *testing.T, c *cluster.Cluster) {
	s, seq := c.AwaitConverged(), c.LastEvent()
	standby := "a"
	if s.Primary == standby {
		standby = "b"
	}
	primary := c.Session(s.Primary) // the password cannot be fetched while there is no Raft leader
	defer primary.Close()
	needed := primary.Query("SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	for range 3 {
		c.Write()
		c.ArchiveWAL()
	}
	c.AwaitConverged()
	c.KillTree(standby)
	segments, err := filepath.Glob(filepath.Join(c.DataDir(standby), "pg_wal", strings.Repeat("[0-9A-F]", 24)))
	if err != nil || len(segments) == 0 {
		t.Fatalf("node %s has no WAL: %v", standby, err)
	}
	for _, segment := range segments {
		if err := os.Remove(segment); err != nil {
			t.Fatal(err)
		}
	}
	c.Until("the primary has removed "+needed, func() bool {
		primary.Query("SELECT pg_create_restore_point('next')::text")
		primary.Query("CHECKPOINT")
		return primary.Query("SELECT count(*)::text FROM pg_ls_waldir() WHERE name = $1", needed)[0] == "0"
	})
	c.Start(standby)
	c.CheckHealthy()
	for _, e := range c.Since(seq) {
		if strings.Contains(e.Message, "clone node "+standby) {
			t.Errorf("node %s was re-cloned although the archive has the WAL: %s", standby, e.Message)
		}
	}
}

// withoutRepository makes a repository unavailable while do runs.
func withoutRepository(t *testing.T, dir string, do func()) {
	t.Helper()
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Error(err)
		}
	}()
	do()
}
