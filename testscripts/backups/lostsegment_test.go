package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// No later file shows that the archive has lost its newest segment.
func TestARestoreWithoutTheNewestArchivedSegment(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	s.Parameters += "wal_keep_size = \"256MB\"\n"
	c := cluster.NewHealthy(t, s)
	// loseNewestSegment commits a mark, and removes its segment from the archive and from the named nodes.
	loseNewestSegment := func(t *testing.T, name string, nodes ...string) (segment string) {
		mark(t, c, c.Primary(), name)
		segment = c.Query(c.Primary(), "SELECT pg_walfile_name(pg_switch_wal())")[0]
		for _, node := range s.Nodes {
			c.Until("node "+node+" has released "+segment, func() bool {
				_, err := os.Stat(filepath.Join(c.DataDir(node), "pg_wal", "archive_status", segment+".done"))
				return err == nil
			})
		}
		c.Exec(c.Primary(), "CHECKPOINT")
		c.Await("the leader has a report of "+segment, func(now status.Status) error {
			if now.Backups == nil || now.Backups.Archive == nil || now.Backups.Archive.Last < segment {
				return fmt.Errorf("the backups have the status %+v", now.Backups)
			}
			return nil
		})
		for _, node := range nodes {
			if err := os.Remove(filepath.Join(c.DataDir(node), "pg_wal", segment)); err != nil {
				t.Fatal(err)
			}
		}
		removeFromRepository(t, dir, "wal", segment[:8], segment[:16], segment+".*")
		return segment
	}
	const marks = "SELECT string_agg(name, ', ') FROM marks"

	c.Part("a standby supplies it", func(t *testing.T) {
		id := c.BackUp()
		loseNewestSegment(t, "on the standbys", c.Primary())
		c.Restore("--backup", id)
		c.CheckValue(marks, "on the standbys")
	})
	c.Part("if no node has it, the restore is rejected before writes stop", func(t *testing.T) {
		id := c.BackUp()
		c.ArchiveWAL()
		segment := loseNewestSegment(t, "nowhere", s.Nodes...)
		started := c.StartedAt(s.Nodes...)
		c.CtlFails([]string{"nothing was changed", "--accept-gap " + segment}, "backup", "restore", "--backup", id,
			"--auto-approve")
		if diff := cmp.Diff(started, c.StartedAt(s.Nodes...)); diff != "" {
			t.Errorf("PostgreSQL was restarted (-before +after):\n%s", diff)
		}
		c.Restore("--backup", id, "--accept-gap", segment)
		c.CheckValue(marks, "on the standbys")
	})
}
