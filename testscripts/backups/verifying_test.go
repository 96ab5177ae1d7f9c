package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// holdReplay makes the restore_command of a node's temporary servers wait until release is called. isHeld reports
// whether one has begun to wait.
func holdReplay(t *testing.T, c *cluster.Cluster, node string) (isHeld func() bool, release func()) {
	t.Helper()
	const script = `#!/bin/sh
case "$*" in "wal fetch --strict "*) touch '%[1]s/held'; while [ -e '%[1]s/gate' ] && kill -0 $PPID; do sleep 0.1; done; esac
exec '%[1]s/ramd' "$@"
`
	dir, err := os.MkdirTemp(c.Dir(node), "hold")
	gate, wrapper := filepath.Join(dir, "gate"), filepath.Join(dir, "wrapper")
	err = errors.Join(err, os.Chmod(dir, 0o777), os.WriteFile(gate, nil, 0o644),
		os.Link(filepath.Join(c.Dir(node), "ramd"), filepath.Join(dir, "ramd")),
		testenv.WriteProgram(wrapper, fmt.Appendf(nil, script, dir)))
	if err != nil {
		t.Fatal(err)
	}
	c.Install(node, wrapper)
	isHeld = func() bool {
		_, err := os.Stat(filepath.Join(dir, "held"))
		return err == nil
	}
	return isHeld, func() {
		if err := os.Remove(gate); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAVerificationProtectsOnlyItsBackup(t *testing.T) {
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	spec := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	spec.Cluster = strings.Replace(spec.Cluster, "schedule =", keepLast(1)+"\nschedule =", 1)
	c := cluster.NewIdle(t, spec.String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	first := c.BackUp() // it begins the period of the schedule, and so is kept
	verified := c.BackUp()
	c.Write()
	c.ArchiveWAL()

	isHeld, release := holdReplay(t, c, "a")
	id := c.RunJob("verify", verified, "--all", "--detach").ID
	verification := func() state.Operation {
		jobs := c.Jobs()
		return jobs[slices.IndexFunc(jobs, func(o state.Operation) bool { return o.ID == id })]
	}
	c.Until("the verification waits for archived WAL", isHeld)
	// Each of these backups makes its predecessor expire.
	c.BackUp()
	newest := c.BackUp("--full")
	awaitListed(c, first, verified, newest)
	c.CtlFails([]string{"(verify) is in progress"}, "backup", "delete", verified, "--auto-approve")
	// This deletes WAL, and packs that the verified backup does not share.
	c.CtlOK("backup", "delete", first, "--auto-approve")
	if o := verification(); !o.InProgress() {
		t.Fatalf("the verification is %+v, want it in progress", o)
	}

	release()
	c.Until("the verification ends", func() bool { return !verification().InProgress() })
	if o := verification(); o.Outcome != state.OutcomeDone || o.Job.Result.LSN <= backupOf(c, verified).StopLSN {
		t.Fatalf("the verification is %+v with %+v, want a success with the WAL after the backup", o, o.Job.Result)
	}
	awaitBackups(c, verified, newest)
	checkNoSiblingDirs(t, c)
}

// beginEndlessVerification backs up a cluster with the one node a, and starts a verification that never ends by itself.
// checkDisplaced checks that another operation has stopped it, and that it has left no result.
func beginEndlessVerification(t *testing.T, c *cluster.Cluster) (checkDisplaced func(by string)) {
	t.Helper()
	backup := c.BackUp()
	c.Write()
	c.ArchiveWAL()
	isHeld, _ := holdReplay(t, c, "a")
	id := c.RunJob("verify", backup, "--detach").ID
	c.Until("the verification waits for archived WAL", isHeld)
	c.Install("a", "") // other recoveries are not held
	return func(by string) {
		t.Helper()
		jobs := c.Jobs()
		o := jobs[slices.IndexFunc(jobs, func(o state.Operation) bool { return o.ID == id })]
		if o.Outcome != state.OutcomeCanceled || !strings.Contains(o.Message, by) {
			t.Errorf("the verification is %+v, want it canceled by %q", o, by)
		}
		if result := backupOf(c, backup).Verification; result != nil {
			t.Errorf("backup %s has the result %+v, want none", backup, result)
		}
		if slices.Contains(c.SiblingDirs("a"), ".ram-verify") {
			t.Error("the scratch directory remains")
		}
	}
}

func TestARestoreDisplacesAVerification(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	c.Part("while it stages its data", func(t *testing.T) {
		checkDisplaced := beginEndlessVerification(t, c)
		c.Restore("--to-backup-end")
		checkDisplaced("(restore)")
	})
	c.Part("before it stops writes", func(t *testing.T) {
		checkDisplaced := beginEndlessVerification(t, c)
		c.Restore("--to-backup-end", "--stop-writes")
		checkDisplaced("a restore")
	})
}

func TestARestoreGetsTheDiskSpaceOfAVerification(t *testing.T) {
	cluster.NeedRoot(t)
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	spec := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	dir, _ := newWALDir(t, spec)
	mountWALDisk(t, dir, 0, "size=800m")
	dataDir := filepath.Join(dir, "data")
	spec.Node = map[string]string{"a": fmt.Sprintf("    data_dir = %q\n", dataDir)}
	c := cluster.NewIdle(t, spec.String())
	c.SetDataDir("a", dataDir)
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.Exec("a", "CREATE TABLE large WITH (fillfactor = 10) AS SELECT generate_series(1, 200000)") // 70 MB
	checkDisplaced := beginEndlessVerification(t, c)

	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		t.Fatal(err)
	}
	space := state.FileSystem{Size: pg.Bytes(disk.Blocks) * pg.Bytes(disk.Bsize), Free: pg.Bytes(disk.Bavail) * pg.Bytes(disk.Bsize)}
	const left = 50 * pg.MB // enough for the verification to continue, but less than the backup
	filler, err := os.Create(dataDir + ".ram-verify/filler")
	if err != nil {
		t.Fatal(err)
	}
	err = unix.Fallocate(int(filler.Fd()), 0, 0, int64(space.Spare()-left))
	if err := errors.Join(err, filler.Close()); err != nil {
		t.Fatal(err)
	}
	c.Restore("--to-backup-end")
	checkDisplaced("(restore)")
}

func TestAMajorUpgradeDisplacesAVerification(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	spec := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	upgraded := spec.OnMajor(t, 18)
	c := cluster.NewHealthy(t, spec.OnMajor(t, 17))
	checkDisplaced := beginEndlessVerification(t, c)
	c.Apply(upgraded.String())
	checkDisplaced("(major-upgrade)")
}
