package backups

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// mountFreezable mounts a new file system. After freeze, all writes to it block until thaw, which also unmounts it.
// A shell does that when its input ends, so that a killed test leaves no blocked process.
func mountFreezable(t *testing.T) (dir string, freeze, thaw func()) {
	dir = t.TempDir()
	shell := exec.Command("sh", "-ec", `truncate -s 64M "$0.img"; mkfs.ext4 -q "$0.img" >&2; mount -o loop "$0.img" "$0"
		trap 'fsfreeze -u "$0" || true; umount -l "$0"' EXIT
		echo; read line; fsfreeze -f "$0"; echo; read line`, dir)
	shell.Stderr = os.Stderr
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	in, inErr := shell.StdinPipe()
	out, outErr := shell.StdoutPipe()
	if err := errors.Join(inErr, outErr, shell.Start()); err != nil {
		t.Fatal(err)
	}
	thaw = sync.OnceFunc(func() {
		in.Close()
		_ = shell.Wait() // its last read fails
	})
	awaitShell := func() {
		if _, err := out.Read(make([]byte, 1)); err != nil {
			t.Fatalf("mount or freeze %s: %v", dir, err)
		}
	}
	freeze = func() {
		fmt.Fprintln(in)
		awaitShell()
	}
	awaitShell()
	return dir, freeze, thaw
}

func TestAHangingRepositoryCanBeReplaced(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	cluster.NeedPrograms(t, "mkfs.ext4", "fsfreeze")
	t.Parallel()
	dir, freeze, thaw := mountFreezable(t)
	defer thaw()
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt("file://"+dir+"/repository")))
	c.ArchiveWAL()
	freeze()
	c.Write()
	blocked := c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	cluster.CheckContains(t, c.CtlOK("plan", c.SpecFile("a")), "its file system does not respond")

	next, url := cluster.EmptyRepository(t)
	c.Apply(cluster.OneNode.WithBackups(cluster.RepositoryAt(url)).String(), "--allow-destroy")
	c.Until("the new repository has the blocked segment", func() bool {
		found, _ := filepath.Glob(filepath.Join(next, "wal", "*", "*", blocked+".*"))
		return len(found) == 1
	})
}

func TestCommitsDoNotDependOnAHangingRepository(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)))
	c.ArchiveWAL()
	release := cluster.HangRepository(t, dir)
	defer release()

	primary := c.Primary()
	standbys := cluster.Except(cluster.ABC, primary)
	awaitRestoreCommand := func() {
		fetches := func(p cluster.Process) bool { return strings.Contains(p.Command, "wal fetch") }
		for _, node := range standbys {
			c.Until("node "+node+" runs restore_command", func() bool { return slices.ContainsFunc(c.Processes(node), fetches) })
		}
	}
	c.Part("standbys stream again after an interruption", func(*testing.T) {
		c.CtlOK("pause") // ramd would repair the role
		c.Barrier()
		session := c.Session(primary)
		defer session.Close()
		session.Query("SET synchronous_commit = local")
		session.Query("ALTER ROLE " + state.ReplicationRole + " NOLOGIN")
		session.Query("SELECT pg_terminate_backend(pid)::text FROM pg_stat_replication")
		awaitRestoreCommand()
		session.Query("ALTER ROLE " + state.ReplicationRole + " LOGIN")
		c.AwaitUpstream(primary, standbys...)
		c.Write()
		c.CtlOK("resume")
	})
	c.Part("a standby is promoted, and the others follow it", func(t *testing.T) {
		old := primary
		c.BeginSignal(syscall.SIGUSR1, old) // as ramd stop --postgres, which waits for the repository
		awaitRestoreCommand()
		c.Until("a failover succeeds", func() bool { return c.Ctl("failover", "--auto-approve").Code == 0 })
		primary := c.AwaitNewPrimary(old)
		c.Write()
		if code := c.AwaitExit(old); code != 0 {
			t.Errorf("ramd of the old primary exited with code %d", code)
		}
		cluster.CheckContains(t, c.Log(old), "could not archive the last WAL")
		c.Start(old)
		c.AwaitUpstream(primary, cluster.Except(cluster.ABC, primary)...)
	})
	release()
	c.ArchiveWAL()
	c.CheckHealthy()
}
