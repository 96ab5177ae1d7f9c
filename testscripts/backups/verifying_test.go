package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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
