package backups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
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

func TestNewNodeIsClonedFromABackupAndResumes(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	one := cluster.Spec{Nodes: []string{"a"}, Cluster: "replication {\nmode = \"async\"\nclone_from = \"backup\"\n}\n"}
	c := cluster.NewHealthy(t, one.WithBackups(cluster.RepositoryAt(url)).WithFailover())
	workload.CreateAccounts(c, "a", 2)
	location := newTablespace(t, c, "a")
	c.BackUp()
	c.Exec("a", "DELETE FROM accounts WHERE id % 2 = 0")
	packs, _ := filepath.Glob(filepath.Join(dir, "data", "*", "*.pack.*"))
	if len(packs) == 0 {
		t.Fatal("the backup has no packs")
	}
	// A lease keeps the clone from opening the pack, without damaging the backup.
	leased, err := os.Open(packs[len(packs)-1])
	if err != nil {
		t.Fatal(err)
	}
	defer leased.Close()
	if _, err := unix.FcntlInt(leased.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Fatal(err)
	}
	c.Apply(one.With("b").WithBackups(cluster.RepositoryAt(url)).String(), "--detach")
	c.Start("b")
	c.Until("the clone waits for the pack", func() bool {
		lease, _ := unix.FcntlInt(leased.Fd(), unix.F_GETLEASE, 0)
		return lease != unix.F_WRLCK
	})
	c.KillTree("b")
	// The open file keeps its inode from being used again.
	const file = "base/1/1259" // pg_class of template1, which is among the first files of a backup
	partial, err := os.Open(filepath.Join(c.DataDir("b")+".ram-new", "data", file))
	if err != nil {
		t.Fatal(err)
	}
	defer partial.Close()
	leased.Close()
	c.Start("b")
	c.AwaitLog("b", "resuming an interrupted clone")
	c.CheckHealthy()
	checkSameContents(t, c)
	checkTablespaceDirs(t, location, 2)
	before, _ := partial.Stat()
	if after, err := os.Stat(filepath.Join(c.DataDir("b"), file)); err != nil || !os.SameFile(before, after) {
		t.Errorf("the clone did not continue with the files of the first attempt: %v", err)
	}
}

func TestACloneGivesUpADamagedBackup(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	one := cluster.Spec{Nodes: []string{"a"}, Cluster: "replication {\nmode = \"async\"\nclone_from = \"backup\"\n}\n"}
	c := cluster.NewHealthy(t, one.WithBackups(cluster.RepositoryAt(url)).WithFailover())
	workload.CreateAccounts(c, "a", 1)
	id := c.BackUp()
	flipBit(t, packOf(t, dir, id))
	c.Apply(one.With("b").WithBackups(cluster.RepositoryAt(url)).String(), "--detach")
	c.Start("b")
	awaitUnhealthy(c, "main is damaged", id)
	c.CheckHealthy()
	checkSameContents(t, c)
	if events := c.Ctl("events").Stdout; !strings.Contains(events, "done: clone") || strings.Contains(events, "done: rebuild") {
		t.Errorf("the events do not name the actual source of the clone:\n%s", events)
	}
}
