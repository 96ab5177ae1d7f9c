package maintenance

import (
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The releases up to 0.2 request a clone from the ramd of its source, instead of running pg_basebackup.
func TestClonesBetweenVersions(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	current := build{"current", cluster.BuildEdited(t, "current")}
	revisions := releases(t)
	second := revisions[len(revisions)-2] // 0.2.0
	released := build{"released", cluster.BuildRelease(t, second, "released")}
	_, url := cluster.EmptyRepository(t)
	u := newRollingUpgrade(t, released, current, url, filepath.Join(t.TempDir(), "backup.key"))
	u.BackUp()
	requestRejectedClone := func() {
		u.CtlOK("reinit", "c", "--auto-approve", "--detach")
		u.Await("the remedy is reported", cluster.Blocked("upgrade ram on node c"))
	}
	u.Part("a newer node is cloned from an older one", func(t *testing.T) {
		u.install(t, "b", current)
		u.CtlOK("reinit", "b", "--auto-approve")
		u.CheckHealthy()
	})
	u.Part("an older node is cloned from a backup instead of a newer one", func(t *testing.T) {
		u.install(t, "a", current)
		requestRejectedClone()
		u.CtlOK("reinit", "c", "--from", "backup", "--auto-approve")
		u.CheckHealthy()
	})
	u.Part("its upgrade completes a rejected clone", func(*testing.T) {
		requestRejectedClone()
		u.Upgrade("c", filepath.Join(current.dir, "ramd"))
		u.CheckHealthy()
	})
}
