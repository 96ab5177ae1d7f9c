package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const sortedMarks = "SELECT string_agg(name, ' ' ORDER BY name) FROM marks"

// markMoment commits a mark, and returns a time at which it is the last one.
func markMoment(t *testing.T, c *cluster.Cluster, name string) string {
	t.Helper()
	return mark(t, c, c.Primary(), name).Add(time.Microsecond).Format(time.RFC3339Nano)
}

func TestEveryBranchCanBeRestored(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"}}
	// On this version, the WAL summarizer also reads the history files.
	c := cluster.NewHealthy(t, s.WithBackups(cluster.RepositoryAt(url)).OnMajor(t, 18))
	restore := func(at, want string) {
		c.Restore("--to-time", at)
		c.ResetExpectedRows()
		c.CheckValue(sortedMarks, want)
	}
	first := c.BackUp()
	a := markMoment(t, c, "A")
	mark(t, c, c.Primary(), "mistake")
	c.ArchiveWAL()
	abandoned := c.BackUp()
	c.CtlOK("switchover", "--auto-approve")
	b := markMoment(t, c, "B")

	c.Part("a restore to before a switchover branches off the earlier timeline", func(t *testing.T) {
		restore(a, "A")
		name := c.AwaitConverged().Timeline.HistoryFileName()
		text := c.Query(c.Primary(), "SELECT pg_read_file($1)", "pg_wal/"+name)[0]
		if strings.Contains(strings.TrimSpace(text), "\n") {
			t.Errorf("%s must have only timeline 1, but is:\n%s", name, text)
		}
		c.ArchiveWAL()
		list := backups(c)
		for id, want := range map[string]bool{first: false, abandoned: true} {
			if i := slices.IndexFunc(list, func(b stored) bool { return b.ID == id }); list[i].OnAbandonedTimeline != want {
				t.Errorf("backup %s has OnAbandonedTimeline = %t", id, !want)
			}
		}
	})
	c.Part("the witness confirms commits", func(*testing.T) {
		c.Until("the witness has flushed the primary's WAL", func() bool {
			return len(c.Query(c.Primary(), `SELECT application_name FROM pg_stat_replication
				WHERE application_name LIKE '%w' AND flush_lsn = pg_current_wal_flush_lsn()`)) == 1
		})
	})
	cTime := markMoment(t, c, "C")
	c.Part("a restore returns to the abandoned branch, and is reversed", func(*testing.T) {
		restore(b, "A B mistake")
		restore(cTime, "A C")
		c.CheckHealthy()
	})
	t.Run("a rebuild to a time uses the branch of that time", func(t *testing.T) {
		rebuilt := newEmptyCluster(t, rebuiltFrom(url, fmt.Sprintf("target_time = %q", b)).OnMajor(t, 18))
		rebuilt.CheckValue(sortedMarks, "A B mistake")
	})
}

func TestAMomentBeforeATakeoverBelongsToTheOldSite(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: []string{"a", "b"}, Node: map[string]string{"a": `site = "east"`, "b": `site = "west"`}}
	c := cluster.NewHealthy(t, s.WithBackups(cluster.RepositoryAt(url)))
	mark(t, c, "a", "both")
	c.BackUp()
	c.CheckHealthy()
	c.KillTree("b")
	east := markMoment(t, c, "east")
	afterLastCommit := markMoment(t, c, "last")
	c.ArchiveWAL()
	c.KillTree("a")
	withoutRepository(t, dir, func() { // otherwise the new primary would replay the archived WAL
		c.Start("b")
		c.Until("the takeover is accepted", func() bool {
			return c.Ctl("takeover", "--site", "west", "--old-site-stopped", "--auto-approve", "--detach").Code == 0
		})
		c.AwaitNewPrimary("a")
	})
	c.Start("a")
	c.AwaitConverged()
	west := markMoment(t, c, "west")
	c.ArchiveWAL()
	c.CtlFails([]string{"cannot be reached", "choose an earlier time"},
		"backup", "restore", "--auto-approve", "--to-time", afterLastCommit)
	for _, moment := range []struct{ at, want string }{{east, "both east"}, {west, "both west"}} {
		c.Restore("--to-time", moment.at)
		c.CheckValue(sortedMarks, moment.want)
	}
}
