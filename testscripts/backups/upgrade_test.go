package backups

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// backupAfterUpgrade waits for the nth backup that an upgrade or its rollback has caused, and returns its ID.
func backupAfterUpgrade(c *cluster.Cluster, n int) string {
	var done []state.Operation
	c.UntilFor("the backup after the upgrade is done", cluster.Timeout+time.Minute, func() bool {
		done = slices.DeleteFunc(c.Jobs(), func(j state.Operation) bool { return j.By != "upgrade" || j.Outcome != state.OutcomeDone })
		return len(done) >= n
	})
	return done[n-1].Job.Result.Backup
}

// checkRecoverable checks that the repository has a backup and all WAL written since that backup.
func checkRecoverable(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	if warning := c.RunJob("point", "now").Result.Warning; warning != "" {
		t.Error(warning)
	}
}

// pastState is the contents of a cluster at a time.
type pastState struct {
	major    int
	at       string
	contents map[string]string
}

func TestBackupsAcrossAMajorUpgrade(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	var states []pastState
	t.Run("of a running cluster", func(t *testing.T) { states = upgradeAndRollBack(t, dir, url) })
	for _, past := range states {
		t.Run(fmt.Sprint("a new cluster is restored to a time on PostgreSQL ", past.major), func(t *testing.T) {
			_, own := cluster.EmptyRepository(t)
			checkContents(t, newEmptyCluster(t, restoredFrom(own, url, past.at).OnMajor(t, past.major)), past.contents)
		})
	}
}

// upgradeAndRollBack upgrades a cluster and rolls the upgrade back. It returns a state from before the upgrade, and a
// state that the rollback has discarded.
func upgradeAndRollBack(t *testing.T, dir, url string) []pastState {
	const from, to = 17, 18
	spec := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	c := cluster.NewHealthy(t, spec.OnMajor(t, from))
	c.CtlOK("switchover", "--to", "b", "--auto-approve") // creates a history file, which the upgraded cluster must not fetch
	c.AwaitConverged()
	old := c.BackUp()
	oldContents, oldTime := betweenMarks(t, c)
	c.ArchiveWAL()
	c.Apply(spec.OnMajor(t, to).String())
	upgraded := backupAfterUpgrade(c, 1)

	c.Part("the new system has its own backups and WAL", func(t *testing.T) {
		checkRecoverable(t, c)
		if found, _ := filepath.Glob(dir + "/system-*/backups/" + upgraded + "/backup.json"); len(found) != 1 {
			t.Errorf("backup %s is not in the directory of a later system", upgraded)
		}
		if found, _ := filepath.Glob(dir + "/system-*/wal/history/*"); len(found) > 0 {
			t.Errorf("the new system is on timeline 1, but has %q", found)
		}
	})
	c.Part("the old backup is listed and verified, but not restored in place", func(t *testing.T) {
		if list := c.CtlOK("backup", "list"); !cluster.HasLine(list, []string{old, fmt.Sprint("PostgreSQL ", from)}) {
			t.Errorf("ramctrl backup list:\n%s", list)
		}
		if list := c.CtlOK("backup", "retention", "--last", "1"); !cluster.HasLine(list,
			[]string{old, "upgrade not finalized"}) {
			t.Errorf("ramctrl backup retention:\n%s", list)
		}
		c.CtlOK("backup", "verify", old)
		advice := []string{"into a new cluster", fmt.Sprint("version = ", from)}
		c.CtlFails(advice, "backup", "restore", "--backup", old, "--auto-approve")
		c.CtlFails(advice, "backup", "restore", "--to-time", oldTime, "--auto-approve")
		c.CtlFails(advice, "reinit", "a", "--from", "backup:"+old, "--auto-approve")
	})
	c.Exec(c.Primary(), "DROP TABLE marks") // pg_upgrade does not keep the commit timestamps of its rows
	newContents, newTime := betweenMarks(t, c)
	c.ArchiveWAL()

	c.Part("a rollback continues in the old system", func(t *testing.T) {
		c.CtlOK("upgrade", "rollback", "--auto-approve")
		c.Apply(spec.OnMajor(t, from).String())
		again := backupAfterUpgrade(c, 2)
		checkRecoverable(t, c)
		if b := backupOf(c, old); b.Range == nil || b.Range.Gap != "" || b.Range.Timeline != backupOf(c, again).Timeline ||
			b.Range.Timeline <= b.Timeline {
			t.Errorf("backup %s of timeline %d has the range %+v", old, b.Timeline, b.Range)
		}
		if list := c.CtlOK("backup", "list"); strings.Count(list, "only into a new cluster") != 1 ||
			!cluster.HasLine(list, []string{upgraded, fmt.Sprint("PostgreSQL ", to)}) {
			t.Errorf("ramctrl backup list:\n%s", list)
		}
	})
	return []pastState{{from, oldTime, oldContents}, {to, newTime, newContents}}
}
