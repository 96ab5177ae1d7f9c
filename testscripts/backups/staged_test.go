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
	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/cluster"
)

// stagingPattern matches the log line with which a node begins to recover its staged copy, and captures the node.
var stagingPattern = regexp.MustCompile(`"node":"(\w+)".*"goal":"promote".*staging a restore`)

var psqlCommand = regexp.MustCompile(`psql -h '(.*)' -p (\d+) -U (\w+) (\w+)`)

// queryStaged runs a statement through the psql command in the output of ramctrl, and returns its only value.
func queryStaged(t *testing.T, output, sql string) (value string, err error) {
	t.Helper()
	command := psqlCommand.FindString(output)
	if command == "" {
		t.Fatalf("there is no psql command in:\n%s", output)
	}
	conn, err := pgx.Connect(t.Context(), psqlCommand.ReplaceAllString(command, "host='$1' port=$2 user=$3 dbname=$4"))
	if err != nil {
		return "", err
	}
	defer conn.Close(t.Context())
	err = conn.QueryRow(t.Context(), sql).Scan(&value)
	return value, err
}

const allMarks = "SELECT string_agg(name, ' ') FROM marks"

func checkStagedMarks(t *testing.T, output, want string) {
	t.Helper()
	if got, err := queryStaged(t, output, allMarks); got != want {
		t.Fatalf("the staged data has the marks %q, want %q: %v", got, want, err)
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
	restore := func(args ...string) string { return c.CtlOK(append([]string{"backup", "restore"}, args...)...) }
	fetches := func() int { return strings.Count(c.Log(node), "fetched a backup") }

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
	var held string
	c.Part("the held data can be read while the cluster accepts writes", func(t *testing.T) {
		held = restore("--to-backup-end", "--hold", "--node", node, "--auto-approve")
		cluster.CheckContains(t, held, "including the writes that the cluster accepts", "--stop-writes")
		checkStagedMarks(t, held, "zero")
		if _, err := queryStaged(t, held, "DELETE FROM marks RETURNING name"); err == nil {
			t.Error("the staged data was changed")
		}
		mark(t, c, primary, "meanwhile")
		cluster.CheckContains(t, c.CtlOK("status"), "are discarded when it is committed")
	})
	c.Part("only an earlier target starts again", func(t *testing.T) {
		checkStagedMarks(t, restore("move", "--to-time", between(one, two)), "zero one")
		c.CtlOK("backup", "point", "late")
		checkStagedMarks(t, restore("move", "--to-point", "late"), "zero one two three meanwhile")
		if fetches() != 1 {
			t.Errorf("the backup was fetched %d times", fetches())
		}
		checkStagedMarks(t, restore("move", "--to-time", between(two, three)), "zero one two")
	})
	c.Part("the hold survives the kill of ramd", func(t *testing.T) {
		logs := c.MarkLogs()
		c.Kill9(node)
		c.Start(node)
		c.AwaitLogMatch(logs, regexp.MustCompile("staging a restore"))
		c.Until("the staged data can be read again", func() bool {
			marks, _ := queryStaged(t, held, allMarks)
			return marks == "zero one two"
		})
		if diff := cmp.Diff(started, c.StartedAt(nodes...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("the cluster fails over during the hold", func(*testing.T) {
		c.AwaitConverged()
		c.KillTree(primary)
		c.AwaitNewPrimary(primary)
		id := regexp.MustCompile(`Operation (\d+):`).FindStringSubmatch(held)[1]
		c.Until("the hold is reported while a node is down", func() bool {
			return c.Ctl("operation", "follow", id, "--timeout", "20s").Code == 0
		})
		c.Start(primary)
		c.AwaitConverged()
		c.ArchiveWAL()
	})
	c.Part("the commit clones no standby", func(t *testing.T) {
		before, logs := c.AwaitConverged(), c.MarkLogs()
		restore("commit", "--auto-approve")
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
		checkStagedMarks(t, restore("--to-time", between(one, two), "--hold", "--stop-writes", "--auto-approve"), "zero one")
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
		restore("--node", node, "--auto-approve")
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
	hold := []string{"backup", "restore", "--to-backup-end", "--hold", "--auto-approve"}

	c.Part("a backup that does not fit is rejected", func(t *testing.T) {
		defer os.Remove(occupy(t, c.StateDir("a"), nearlyFull))
		c.CtlFails([]string{"nothing was changed", "free some space"}, hold...)
	})
	c.Part("the copy is discarded when space runs out later", func(t *testing.T) {
		c.CtlOK(hold...)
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
