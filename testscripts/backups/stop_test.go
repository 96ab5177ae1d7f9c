package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkNamesRestoredData checks that output names a backup, and a last commit between two times.
func checkNamesRestoredData(t *testing.T, output, backup string, earliest, latest time.Time) {
	t.Helper()
	match := regexp.MustCompile(`backup ` + backup + `, with the last commit at (\S+Z)`).FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("backup %s and the last commit are not named:\n%s", backup, output)
	}
	if at, err := time.Parse(time.RFC3339Nano, match[1]); err != nil || at.Before(earliest) || at.After(latest) {
		t.Errorf("the last commit is at %s, want %s to %s", match[1], earliest, latest)
	}
}

// commitInNewSegment commits a mark on the primary, and returns a segment that is not complete yet.
func commitInNewSegment(t *testing.T, c *cluster.Cluster, name string) (segment string) {
	t.Helper()
	c.ArchiveWAL() // restarts archive_timeout
	mark(t, c, c.Primary(), name)
	return c.Query(c.Primary(), "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
}

func checkArchived(t *testing.T, repository, segment string) {
	t.Helper()
	if found, _ := filepath.Glob(filepath.Join(repository, "wal", "*", "*", segment+".*")); len(found) == 0 {
		t.Errorf("%s lacks segment %s", repository, segment)
	}
}

// checkArchiverDidNotRetry checks that the last shutdown of a server did not wait for retries of archive_command.
func checkArchiverDidNotRetry(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	log, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
	if err != nil {
		t.Fatal(err)
	}
	shutdowns := strings.Split(string(log), "received fast shutdown request")
	last := shutdowns[len(shutdowns)-1]
	cluster.CheckContains(t, last, "database system is shut down")
	if strings.Contains(last, "failed too many times") {
		t.Errorf("the archiver has delayed the shutdown:\n%s", last)
	}
}

// checkStopWarns stops a node and its server, and checks that the command warns of unarchived commits.
func checkStopWarns(t *testing.T, c *cluster.Cluster, node, cause string) {
	t.Helper()
	r := c.StopPostgres(node)
	if r.Code != 0 {
		t.Fatal(r)
	}
	cluster.CheckContains(t, r.Stderr, "may lack the last commits", "start the cluster", cause)
}

func TestARebuildAfterACleanStopHasTheLastCommit(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	offsite, offsiteURL := cluster.EmptyRepository(t)
	s := cluster.OneNode.WithBackups(cluster.RepositoryAt(url) + fmt.Sprintf("repository \"offsite\" { url = %q }\n", offsiteURL))
	s.Cluster = strings.Replace(s.Cluster, "archive {", "archive {\n  copy_to = [\"offsite\"]", 1)
	s.Parameters += "archive_command = \"touch sent-%f\"\n"
	c := cluster.NewHealthy(t, s)
	backup := c.BackUp()

	kept := mark(t, c, "a", "kept")
	discarded := mark(t, c, "a", "discarded")
	output := c.CtlOK("backup", "restore", "--repository", "main", "--auto-approve", "--to-time", between(kept, discarded))
	checkNamesRestoredData(t, output, backup, kept, discarded)
	c.AwaitConverged()

	unarchived := commitInNewSegment(t, c, "unarchived")
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	checkStopWarns(t, c, "a", dir)
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	c.Start("a")
	c.CheckHealthy()

	segment := commitInNewSegment(t, c, "late")
	checkArchived(t, dir, unarchived)
	last := mark(t, c, "a", "last")
	if r := c.StopPostgres("a"); r.Code != 0 || r.Stderr != "" {
		t.Fatal(r)
	}
	stopped := time.Now()
	checkArchived(t, offsite, segment)
	checkArchiverDidNotRetry(t, c, "a")
	if _, err := os.Lstat(filepath.Join(c.DataDir("a"), "sent-"+segment)); err != nil {
		t.Error("archive_command has not received the last segment:", err)
	}

	rebuilt := cluster.New(t, rebuiltFrom(url, "").String())
	rebuilt.Start("a")
	r := rebuilt.Apply("")
	rebuilt.CheckValue("SELECT string_agg(name, ', ') FROM marks", "kept, unarchived, late, last")
	checkNamesRestoredData(t, r.Stdout+r.Stderr, `\d{8}T\d{6}Z-nightly`, last, stopped)
	cluster.CheckContains(t, r.String(), "which belongs to the original cluster", "ramctrl backup claim")
}

func TestTheArchiveKeepsUpWithStopsAndChangesOfThePrimary(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)).WithFailover()
	s.Parameters += "wal_keep_size = \"0\"\n"
	c := cluster.NewHealthy(t, s)
	recycleSegments := func() {
		for range 4 {
			c.Write()
			c.ArchiveWAL()
			c.Exec(c.Primary(), "CHECKPOINT")
		}
	}
	c.Part("a failover at the end of a segment, and a switch back", func(*testing.T) {
		recycleSegments()
		lost := c.Primary()
		c.ArchiveWAL()
		c.KillTree(lost)
		c.AwaitNewPrimary(lost)
		c.Start(lost)
		c.CheckHealthy()
		c.CtlOK("switchover", "--to", lost, "--auto-approve")
		recycleSegments()
	})
	c.Part("all hosts shut down together", func(t *testing.T) {
		segment := commitInNewSegment(t, c, "together")
		c.Signal(syscall.SIGPWR, cluster.ABC...)
		checkArchived(t, dir, segment)
		c.Start(cluster.ABC...)
		c.CheckHealthy()
	})
	stopStandbys := func(primary string) {
		// A primary that has only just been promoted gets the grace period of its lease with the next renewal.
		c.AwaitRenewal(primary, 0)
		c.Signal(syscall.SIGUSR1, cluster.Except(cluster.ABC, primary)...)
		awaitMetrics(c, primary, "no lease", func(text []byte) bool {
			return !strings.Contains(string(text), "ramd_lease_remaining_seconds")
		})
	}
	c.Part("the primary is killed before it stops", func(t *testing.T) {
		primary := c.Primary()
		postmaster := c.Postmaster(primary)
		if postmaster == 0 {
			t.Fatal("the primary is not running")
		}
		stopStandbys(primary)
		if err := syscall.Kill(postmaster, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		checkStopWarns(t, c, primary, "did not shut down cleanly")
		c.Start(cluster.ABC...)
		c.CheckHealthy()
	})
	c.Part("the primary stops last, without a lease", func(t *testing.T) {
		segment, primary := commitInNewSegment(t, c, "last"), c.Primary()
		stopStandbys(primary)
		if r := c.StopPostgres(primary); r.Code != 0 || r.Stderr != "" {
			t.Fatal(r)
		}
		checkArchived(t, dir, segment)
	})
}
