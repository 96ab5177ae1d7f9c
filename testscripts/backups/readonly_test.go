package backups

import (
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestAStandbyReportsAReadOnlyRepository(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)))
	c.BackUp()
	standby := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0]
	isReported := func() bool {
		return cluster.HasLine(c.Ctl("status").Stdout, []string{standby + ": ", "cannot write to a repository"})
	}
	if err := syscall.Mount(dir, dir, "", syscall.MS_BIND, ""); err != nil {
		t.Skipf("cannot mount here: %v", err)
	}
	unmount := func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }
	defer unmount()
	if err := syscall.Mount("", dir, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	c.AwaitLog(standby, "cannot write to a repository")
	c.Until("the status has the warning", isReported)
	unmount()
	c.Until("the warning ends", func() bool { return !isReported() })
}
