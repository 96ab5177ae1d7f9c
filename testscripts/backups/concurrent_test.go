package backups

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestConcurrentJobs(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewIdle(t, scheduled(url, schedule(cluster.Never)))
	c.Start(cluster.ThreeNodes.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	primary := c.Primary()
	workload.CreateAccounts(c, primary, 10)
	first := c.BackUp() // it begins the period of the schedule, and so does not expire
	older, newer := c.BackUp(), c.BackUp()

	const slow = `max_rate = "32kB"` // a backup takes a quarter of an hour
	c.Apply(scheduled(url, schedule(cluster.Never), slow))
	long := c.RunJob("create", "--full", "--from", primary, "--detach")
	c.Until("the backup has begun", func() bool {
		return len(c.Query(primary, "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name LIKE 'backup%'")) > 0
	})

	c.Part("a restore point and an extraction run on the node of a long backup", func(t *testing.T) {
		if point := c.RunJob("point", "during"); point.Result.Warning != "" {
			t.Error(point.Result.Warning)
		}
		c.Exec(primary, "DELETE FROM accounts")
		c.Extract("--table", "accounts", "--to-point", "during", "--node", primary)
		c.CheckValue("SELECT count(*)::text FROM accounts_restored", "9000")
	})
	c.Part("a job that changes the repository is rejected", func(*testing.T) {
		conflict := []string{fmt.Sprintf("operation %d (backup) is in progress", long.ID), "ramctrl operation cancel"}
		c.CtlFails(conflict, "backup", "create")
		c.CtlFails(conflict, "backup", "delete", older, "--auto-approve")
	})
	c.Part("an expired backup stays while it is read, and the cluster converges meanwhile", func(t *testing.T) {
		extraction, release := blockedExtraction(c, "CREATE SCHEMA back",
			"--schema", "public", "--as", "back", "--backup", older, "--to-point", "during", "--node", primary)
		c.Apply(scheduled(url, schedule(cluster.Never), slow, keepLast(1)), "--allow-destroy")
		c.AwaitConverged()
		c.CtlOK("operation", "cancel", fmt.Sprint(long.ID), "--auto-approve") // fails unless it is still running
		c.CtlFails([]string{"(extract) is in progress"}, "backup", "delete", older, "--auto-approve")
		c.AwaitConverged()
		if slices.ContainsFunc(c.Jobs(), state.Scheduled(state.JobPrune, "often")) {
			t.Error("retention ran during the extraction")
		}
		release()
		c.CtlOK("operation", "follow", fmt.Sprint(extraction.ID))
		c.CheckValue("SELECT count(*)::text FROM back.accounts", "9000")
		awaitBackups(c, first, newer)
		checkRepositoryClean(t, c, dir)
		checkNoSiblingDirs(t, c)
	})
}
