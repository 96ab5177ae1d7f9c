package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const async = "  replication {\n    mode = \"async\"\n  }\n"

// twoSites has one node in each site, so that a stopped node stands for a lost connection.
var twoSites = cluster.Spec{
	Nodes: []string{"a", "d"}, Node: map[string]string{"a": `site = "east"`, "d": `site = "west"`}, Cluster: async,
}

// takeOverInWest starts node d and makes it the primary. It returns the output of ramctrl.
func takeOverInWest(c *cluster.Cluster, token string) (output string) {
	c.T().Helper()
	c.Start("d")
	c.Until("the takeover is accepted", func() bool {
		r := c.CtlAs(token, "takeover", "--site", "west", "--old-site-stopped", "--auto-approve")
		if output = r.Stdout + r.Stderr; r.Code != 0 {
			c.T().Log(r)
		}
		return r.Code == 0
	})
	return output
}

// checkEastStops starts node a, and checks that it stops accepting writes.
func checkEastStops(c *cluster.Cluster) {
	c.T().Helper()
	c.Start("a")
	c.AwaitLog("a", "has left its superseded Raft group")
	c.Until("PostgreSQL on node a is stopped or a standby", func() bool {
		_, err := os.Stat(filepath.Join(c.DataDir("a"), "standby.signal"))
		return err == nil || c.Postmaster("a") == 0
	})
}

// addArchiveCommand gives a spec a command that copies to the returned directory, and never replaces a file.
func addArchiveCommand(t *testing.T, s *cluster.Spec) (dir string) {
	dir = testenv.TempDir(t)
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	s.Parameters += fmt.Sprintf("archive_mode = \"on\"\narchive_command = \"cp -n %%p %s/%%f; cmp %%p %[1]s/%%f\"\n", dir)
	return dir
}

// awaitAllHistories waits until PostgreSQL's search for the latest timeline in dir would find that of a takeover.
func awaitAllHistories(c *cluster.Cluster, primary, dir string) {
	c.T().Helper()
	segment, err := pg.ParseWALFile(c.Query(primary, "SELECT pg_walfile_name(pg_current_wal_lsn())")[0])
	if err != nil || segment.Timeline <= state.TimelineGap {
		c.T().Fatalf("the primary is on timeline %d (error: %v)", segment.Timeline, err)
	}
	for t := segment.Timeline; t > 1; t-- {
		c.Until("the command has "+t.HistoryFileName(), func() bool {
			_, err := os.Stat(filepath.Join(dir, t.HistoryFileName()))
			return err == nil
		})
	}
}

func TestTakeoverLeavesNoGapInTheHistoriesThatPostgreSQLArchives(t *testing.T) {
	t.Parallel()
	s := twoSites
	otherTool := addArchiveCommand(t, &s)
	c := cluster.NewHealthy(t, s)
	c.KillTree("a", "d")
	takeOverInWest(c, c.Token())
	awaitAllHistories(c, "d", otherTool)
}

func TestTakeoverAndTheArchive(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := twoSites.WithBackups(cluster.RepositoryAt(url))
	otherTool := addArchiveCommand(t, &s)
	c := cluster.NewHealthy(t, s)
	c.ArchiveWAL()
	c.Part("the new primary has the archived commits", func(t *testing.T) {
		c.KillTree("d")
		for range 3 {
			c.Write()
			c.ArchiveWAL()
		}
		want := c.Query("a", "SELECT count(*)::text FROM ledger")
		c.KillTree("a")
		output := takeOverInWest(c, c.Token())
		if got := c.Query("d", "SELECT count(*)::text FROM ledger"); !slices.Equal(got, want) {
			t.Errorf("node d has %s of the %s archived rows", got, want)
		}
		cluster.CheckContains(t, output, "except for the WAL in the archive", "has replayed the archive to its end")
	})
	c.Part("archive_command gets a history file for every timeline number", func(*testing.T) {
		awaitAllHistories(c, "d", otherTool)
	})
	c.Part("the old site finds the takeover in the repository", func(*testing.T) {
		c.Write()
		c.ArchiveWAL()
		c.KillTree("d")
		checkEastStops(c)
		c.Start("d")
		c.CheckHealthy()
	})
}

func TestTakeoverByARemovedSiteStopsTheOldSite(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, twoSites)
	c.KillTree("d")
	c.Apply(cluster.Spec{Nodes: []string{"a"}, Cluster: async}.String(), "--allow-destroy")
	c.AwaitConverged()
	for range 2 { // the old site no longer has any token of the other one
		c.CtlOK("secrets", "rotate", "--auto-approve")
	}
	c.KillTree("a")
	token, err := os.ReadFile(c.TokenFile("d"))
	if err != nil {
		t.Fatal(err)
	}
	takeOverInWest(c, strings.TrimSpace(string(token)))
	checkEastStops(c)
	c.Until("node a is a standby of node d", func() bool {
		r := c.CtlAs(strings.TrimSpace(string(token)), "status")
		return cluster.HasLine(r.Stdout, []string{" a ", "standby", "running"})
	})
}
