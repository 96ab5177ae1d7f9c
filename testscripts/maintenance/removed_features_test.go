package maintenance

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// release02 is the commit of 0.2.0, the only release with migrations and with a hidden function for prewarming.
const release02 = "78efa3731139a6d589ea7c0ec6811fe7d1a39dd6"

// testRemovedFeatures upgrades a host during a held restore, and around a migration. ramctrl is the older one.
func testRemovedFeatures(t *testing.T, older, newer build) {
	_, url := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	s.Lease = time.Minute // the primary keeps running while its ramd is replaced
	s.Initdb = true       // the plan of a migration runs it too
	c := cluster.New(t, s.String())
	c.UsePrograms(older.dir)
	c.Start(cluster.ABC...)
	c.Apply("")
	c.CheckHealthy()
	origin := c.StartOrigin("origin", pgtest.BinDirOf(t, pgtest.Major(t)))
	origin.App("CREATE TABLE migrated (id int PRIMARY KEY)", "INSERT INTO migrated VALUES (1)")
	migrating, migrated := s, s
	migrating.Cluster += origin.Blocks(origin.Block("reverse = false"))
	migrated.Cluster += origin.Blocks("")
	standbys := cluster.Except(cluster.ABC, c.Primary())
	upgraded, newRamd := standbys[0], filepath.Join(newer.dir, "ramd")
	checkRejected := func(t *testing.T, r cluster.Result) {
		t.Helper()
		if r.Code == 0 {
			t.Errorf("the spec was accepted: %s", r)
		}
		cluster.CheckContains(t, r.Stdout+r.Stderr, spec.OriginRemoved)
	}
	checkDoesNotStart := func(t *testing.T, messages ...string) {
		t.Helper()
		c.Stop(upgraded)
		c.Install(upgraded, newRamd)
		c.Start(upgraded)
		if c.AwaitExit(upgraded) == 0 {
			t.Error("ramd has exited without an error")
		}
		cluster.CheckContains(t, c.Log(upgraded), messages...)
		c.Install(upgraded, "")
		c.Start(upgraded)
		c.AwaitConverged()
	}

	c.Part("an older leader begins no migration once a host is upgraded", func(t *testing.T) {
		c.Upgrade(upgraded, newRamd)
		c.AwaitLeaderOffPrimary()
		c.MoveLeader(standbys[1])
		c.AwaitConverged()
		checkRejected(t, c.TryApply(migrating.String()))
		c.Upgrade(upgraded, "")
	})
	c.Part("ramd does not start while a restore is held", func(t *testing.T) {
		c.AwaitConverged()
		c.BackUp()
		c.CtlOK("backup", "restore", "--to-backup-end", "--hold", "--auto-approve")
		checkDoesNotStart(t, "(restore) is held", "commit or cancel the restore")
		cluster.CheckContains(t, c.CtlOK("status"), "IS HELD")
		c.CtlOK("operation", "cancel", "--auto-approve")
	})
	c.Apply(migrating.String())
	revision := c.AwaitConverged().Revision
	c.CtlOK("migration", "cutover", "shop", "--auto-approve")
	backup := c.BackUp()
	started := c.StartedAt(cluster.ABC...)
	c.Part("ramd does not start during a migration", func(t *testing.T) {
		checkDoesNotStart(t, "database shop is being migrated", "install ram 0.2 on this host again")
	})
	hasHiddenFunction := func() bool {
		return len(c.Query(c.Primary(), "SELECT proname::text FROM pg_proc WHERE proname = 'ram_prewarm'")) > 0
	}
	c.Exec(c.Primary(), cluster.CreateBlocks("hot", 8000)) // small databases are not prewarmed
	c.Until("the older version has created its function", func() bool {
		c.Exec(c.Primary(), cluster.ReadBlocks("hot", 3000))
		return hasHiddenFunction()
	})
	c.Part("the cluster is upgraded after the migration", func(t *testing.T) {
		c.Apply(migrated.String())
		for _, node := range cluster.ABC {
			c.Upgrade(node, newRamd)
		}
		c.CheckHealthy()
		c.ExecIn(c.Primary(), "shop", "DO $$ BEGIN ASSERT (TABLE public.migrated) = 1; END $$")
		if restarted := cluster.Restarted(started, c.StartedAt(cluster.ABC...)); len(restarted) > 0 {
			t.Errorf("PostgreSQL was restarted on %q", restarted)
		}
	})
	c.Until("the hidden function is gone", func() bool { return !hasHiddenFunction() })
	c.Part("the history and the backup remain usable", func(t *testing.T) {
		cluster.CheckContains(t, c.CtlOK("operation", "list"), "cutover")
		cluster.CheckContains(t, c.CtlOK("spec", "history", fmt.Sprint(revision)), "origin {")
		checkRejected(t, c.Ctl("spec", "rollback", fmt.Sprint(revision), "--auto-approve"))
		c.CtlOK("backup", "verify", backup)
	})
}
