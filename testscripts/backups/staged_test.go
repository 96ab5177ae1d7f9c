package backups

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// stagingPattern matches the log line with which a node begins to recover its staged copy, and captures the node.
var stagingPattern = regexp.MustCompile(`"node":"(\w+)".*"goal":"promote".*staging a restore`)

// blockedRestore starts a restore, and returns its plan once the recovery of the staged copy is blocked. After resume,
// the node repeats that recovery.
func blockedRestore(t *testing.T, c *cluster.Cluster, flags ...string) (plan string, resume func()) {
	t.Helper()
	logs, release := c.MarkLogs(), blockRecovery(t, c)
	defer release()
	plan = c.CtlOK(append([]string{"backup", "restore", "--auto-approve", "--detach"}, flags...)...)
	node, _ := c.AwaitLogMatch(logs, stagingPattern)
	// The script may be replaced once it has reached its loop.
	c.FindProcess(node, "sleep 0.1")
	return plan, func() {
		for _, p := range c.Processes(node) {
			if strings.Contains(p.Command, "wal fetch --strict") {
				_ = unix.Kill(p.PID, unix.SIGKILL) // it may have exited with its parent
			}
		}
	}
}

func awaitDiscarded(c *cluster.Cluster) {
	c.Until("the staged data is discarded", func() bool {
		return !slices.ContainsFunc(c.Running(), func(n string) bool { return slices.Contains(c.SiblingDirs(n), ".ram-restore") })
	})
}

func TestAStagedRestore(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	nodes := cluster.ThreeNodes.Nodes
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)).WithFailover())
	primary := c.Primary()
	node := cluster.Except(nodes, primary)[0]
	mark(t, c, primary, "zero")
	c.BackUp()
	one, two := mark(t, c, primary, "one"), mark(t, c, primary, "two")
	want, three := c.Contents(primary), mark(t, c, primary, "three")

	started := c.StartedAt(nodes...)
	c.Part("a failure only discards the staged data", func(t *testing.T) {
		obstacle := c.DataDir(node) + ".ram-restore"
		if err := os.MkdirAll(filepath.Join(obstacle, "not ours"), 0o755); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{"could not stage", obstacle, "keeps its present data"},
			"backup", "restore", "--to-backup-end", "--node", node, "--auto-approve")
		if err := os.Remove(filepath.Join(obstacle, "not ours")); err != nil {
			t.Fatal(err)
		}
		awaitDiscarded(c)
	})
	before := c.AwaitConverged()
	plan, resume := blockedRestore(t, c, "--to-time", between(two, three), "--node", node)
	c.Part("the cluster accepts writes during the staging", func(t *testing.T) {
		cluster.CheckContains(t, plan, "including the writes that the cluster accepts", "--stop-writes")
		mark(t, c, primary, "meanwhile")
		cluster.CheckContains(t, c.CtlOK("status"), "are discarded when it is committed")
		if diff := cmp.Diff(started, c.StartedAt(nodes...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("the cluster fails over during the staging", func(*testing.T) {
		c.KillTree(primary)
		next := c.AwaitNewPrimary(primary)
		c.Start(primary)
		c.AwaitUpstream(next, cluster.Except(nodes, next)...)
		c.ArchiveWAL()
	})
	c.Part("the commit clones no standby", func(t *testing.T) {
		logs := c.MarkLogs()
		resume()
		c.CheckRestored(before)
		checkContents(t, c, want)
		awaitDiscarded(c)
		for _, name := range nodes {
			if cluster.ActionPattern("(clone|rewind)").MatchString(c.Log(name)[logs[name]:]) {
				t.Errorf("node %s was cloned or rewound", name)
			}
		}
	})
	c.Part("writes can be stopped first, and resume when the restore is canceled", func(t *testing.T) {
		c.ArchiveWAL()
		timelines := func() []string {
			found, _ := filepath.Glob(filepath.Join(dir, "wal", "*"))
			return found
		}
		before, archived := c.AwaitConverged(), timelines()
		blockedRestore(t, c, "--to-time", between(one, two), "--stop-writes")
		if _, err := os.Stat(filepath.Join(c.DataDir(before.Primary), "postmaster.pid")); err == nil {
			t.Error("the primary is running")
		}
		c.CtlOK("operation", "cancel", "--auto-approve")
		c.CheckHealthy()
		awaitDiscarded(c)
		if after := c.AwaitConverged(); after.Term != before.Term || !slices.Equal(archived, timelines()) {
			t.Errorf("term %d and the timelines %q, want %d and %q", after.Term, timelines(), before.Term, archived)
		}
	})
	c.Part("a cluster that has lost all data directories is restored", func(t *testing.T) {
		before, want := c.AwaitConverged(), c.Contents(c.Primary())
		c.ArchiveWAL()
		c.KillTree(nodes...)
		for _, name := range nodes {
			c.WipeData(name)
		}
		c.Start(nodes...)
		c.Barrier(nodes...)
		_, resume := blockedRestore(t, c, "--node", node)
		// The standbys keep failing to clone the primary, for longer than the 15 s after which that would count as stuck.
		c.CtlFails([]string{"did not finish before --timeout"}, "operation", "follow", "--timeout", "20s")
		resume()
		c.CtlOK("operation", "follow")
		c.CheckRestored(before)
		checkContents(t, c, want)
	})
}

// occupy writes a file that leaves the given number of bytes free on its file system, and returns its path.
func occupy(t *testing.T, dir string, free int64) string {
	t.Helper()
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		t.Fatal(err)
	}
	file, err := os.CreateTemp(dir, "filler")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := unix.Fallocate(int(file.Fd()), 0, 0, int64(fs.Bavail)*fs.Bsize-free); err != nil {
		t.Fatal(err)
	}
	return file.Name()
}

func TestAStagedRestoreNeverFillsTheDisk(t *testing.T) {
	testenv.Nightly(t)
	if os.Geteuid() != 0 {
		t.Skip("mounting a file system needs root")
	}
	t.Parallel()
	// On the small disk, staging must leave 48 MB free, and the server is endangered below 32 MB.
	const nearlyFull = 44 << 20
	_, url := cluster.EmptyRepository(t)
	c := cluster.New(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)).String())
	c.MountSmallDisk("a")
	c.Start("a")
	c.Apply("")
	c.BackUp()
	started := c.StartedAt("a")

	c.Part("a backup that does not fit is rejected", func(t *testing.T) {
		defer os.Remove(occupy(t, c.StateDir("a"), nearlyFull))
		c.CtlFails([]string{"nothing was changed", "free some space"}, "backup", "restore", "--to-backup-end", "--auto-approve")
	})
	c.Part("the copy is discarded when space runs out later", func(t *testing.T) {
		blockedRestore(t, c, "--to-backup-end")
		s, _ := c.Status()
		i := slices.IndexFunc(s.Operations, func(o state.Operation) bool { return o.Kind == state.RestoreOperation })
		occupy(t, c.StateDir("a"), nearlyFull)
		awaitDiscarded(c)
		c.Until("the restore has failed", func() bool {
			shown := c.Ctl("operation", "show", strconv.FormatUint(s.Operations[i].ID, 10), "-o", "json").Stdout
			return strings.Contains(shown, "is nearly full") && strings.Contains(shown, "keeps its present data")
		})
		mark(t, c, "a", "afterwards")
		if diff := cmp.Diff(started, c.StartedAt("a")); diff != "" {
			t.Errorf("the server was restarted (-before +after):\n%s", diff)
		}
	})
}
