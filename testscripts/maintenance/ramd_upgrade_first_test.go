package maintenance

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	// release01 is the commit of 0.1.0, whose format is below state.OldestFormat.
	release01 = "435d0496672b6869035aecefb04edaffa7507782"
	// release03 is the commit of 0.3.0, the last release that runs a cluster of 0.1.0.
	release03       = "2b2d8e8ea473fc8e95105799544dcd774abfdfed"
	release03Format = 8
)

// testUpgradeFromFirstRelease checks that ramd rejects a cluster of 0.1.0, and follows the remedy in its error. The Raft
// log of the upgraded cluster still begins with the entries of 0.1.0.
func testUpgradeFromFirstRelease(t *testing.T, first, current build) {
	between := build{"between", cluster.BuildRelease(t, release03, "between")}
	_, url := cluster.EmptyRepository(t)
	key := filepath.Join(t.TempDir(), "backup.key")
	u := newRollingUpgrade(t, first, current, url, key)
	primary := u.Primary()
	u.Exec(primary, "CREATE TABLE before_upgrade AS SELECT 'kept' AS row")
	oldBackup := u.BackUp()
	u.CtlOK("backup", "point", "before-upgrade")
	u.ArchiveWAL()
	defaults := u.Query(primary, defaultsQuery)[0]
	standbys := cluster.Except(cluster.ABC, primary)

	returnToFirst := func(node string) {
		u.Install(node, filepath.Join(first.dir, "ramd"))
		u.Start(node)
		u.CheckHealthy()
	}
	u.Part("ramd neither starts nor recovers, and the host can return", func(t *testing.T) {
		node := standbys[0]
		postmaster := u.Postmaster(node)
		u.Stop(node)
		u.Install(node, filepath.Join(current.dir, "ramd"))
		u.Start(node)
		if u.AwaitExit(node) == 0 {
			t.Error("ramd has exited without an error")
		}
		cluster.CheckContains(t, u.Log(node), "the cluster has version 6", state.OldFormatRemedy)
		recovered := u.Ramd(node, "recover", "--force-new-cluster", "--auto-approve")
		cluster.CheckContains(t, recovered.Stderr, state.OldFormatRemedy)
		returnToFirst(node)
		if now := u.Postmaster(node); now != postmaster {
			t.Errorf("the postmaster is process %d, want still %d", now, postmaster)
		}
	})
	u.Part("ramd does not join", func(*testing.T) {
		node := standbys[1]
		u.Stop(node)
		u.WipeRamd(node)
		u.Install(node, filepath.Join(current.dir, "ramd"))
		u.Start(node)
		u.Until("the remedy is logged", func() bool { return strings.Contains(u.Log(node), state.OldFormatRemedy) })
		u.Stop(node)
		returnToFirst(node)
	})
	u.Part("a new cluster from a backup keeps its rows and defaults", func(t *testing.T) {
		restored := restoreElsewhere(t, cluster.EncryptedRepository(url, key))
		restored.CheckValue("SELECT row FROM before_upgrade", "kept")
		checkDefaults(t, restored, defaults)
	})
	u.Part("the cluster is upgraded in two steps", func(t *testing.T) {
		for _, node := range cluster.ABC {
			u.install(t, node, between)
		}
		u.awaitVersions(release03Format)
		for _, node := range cluster.ABC {
			u.install(t, node, current)
		}
		u.awaitVersions(state.RecordFormat)
		checkDefaults(t, u.Cluster, defaults)
	})
	u.Part("a node that joins replays the oldest entries", func(*testing.T) {
		u.Stop(standbys[0])
		u.WipeRamd(standbys[0])
		u.Start(standbys[0])
		u.CheckHealthy()
	})
	u.Part("a backup of 0.1.0 is restored", func(*testing.T) {
		u.CtlOK("backup", "verify", oldBackup)
		u.Exec(u.Primary(), "DELETE FROM before_upgrade")
		u.Restore("--backup", oldBackup, "--to-point", "before-upgrade")
		u.CheckValue("SELECT row FROM before_upgrade", "kept")
	})
	u.Part("ram's own roles and calls need authentication", func(t *testing.T) { checkAuthentication(t, u.Cluster) })
}
