package faults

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

// holdRecoveries makes the restore_command of a node's temporary servers wait until release is called.
func (c *Cluster) holdRecoveries(node string) (release func()) {
	const script = `#!/bin/sh
case "$*" in "wal fetch --strict "*) while [ -e '%[1]s/gate' ] && kill -0 $PPID; do sleep 0.1; done; esac
exec '%[1]s/ramd' "$@"
`
	dir, err := os.MkdirTemp(c.Dir(node), "hold")
	c.must(err)
	gate, wrapper := filepath.Join(dir, "gate"), filepath.Join(dir, "wrapper")
	c.must(errors.Join(os.Chmod(dir, 0o755), os.WriteFile(gate, nil, 0o644),
		os.Link(filepath.Join(c.Dir(node), "ramd"), filepath.Join(dir, "ramd")),
		testenv.WriteProgram(wrapper, fmt.Appendf(nil, script, dir))))
	c.Install(node, wrapper)
	return func() {
		c.must(os.Remove(gate))
		c.Install(node, "")
	}
}

// The limit of the disk makes each step of the writeback slow on any machine, so the test asserts no duration.
func TestFaultsTemporaryServersWaitForASlowDisk(t *testing.T) {
	testenv.Nightly(t)
	_, url := cluster.EmptyRepository(t)
	c := parallel(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)), Relaxed)
	c.MountVolumes()
	c.useDataDisks()
	c.Form()
	c.BackUp()
	c.Write()
	c.RunJob("point", "written")
	c.ArchiveWAL()

	c.Part("a verification", func(*testing.T) {
		c.runOnSlowDisk(".ram-verify", "backup", "verify")
		c.Until("the verification has passed", func() bool {
			return slices.ContainsFunc(c.Jobs(), func(o state.Operation) bool {
				return o.Job.Kind == state.JobVerify && o.Outcome == state.OutcomeDone
			})
		})
	})
	c.Part("a staged restore", func(*testing.T) {
		before := c.AwaitConverged()
		c.runOnSlowDisk(".ram-restore", "backup", "restore", "--to-point", "written", "--auto-approve")
		c.CheckRestored(before)
	})
}

// runOnSlowDisk starts a command that recovers a backup on node a, in the directory with a suffix. It slows the disk down
// until the temporary server has been suspended, and then lets the recovery continue.
func (c *Cluster) runOnSlowDisk(suffix string, command ...string) {
	release := c.holdRecoveries("a")
	defer release()
	c.CtlOK(append(command, "--detach")...)
	// This is the script itself. Each of its sleep commands can end before a busy machine has listed its processes.
	c.FindProcess("a", "/bin/sh "+filepath.Join(c.Dir("a"), "ramd")+" wal fetch --strict ")

	throttle := c.HostOf("a").volume.throttle
	c.must(throttle.limit(requestsPerSecond, 10_000_000))
	// The file stands for the pages that a replay modifies.
	backlog := filepath.Join(c.DataDir("a")+suffix, "data", "backlog")
	c.must(os.WriteFile(backlog, make([]byte, 200<<20), 0o644))
	isSuspended := func(p cluster.Process) bool { return p.State == "T" && strings.Contains(p.Command, "startup") }
	c.Until("the temporary server is suspended", func() bool { return slices.ContainsFunc(c.Processes("a"), isSuspended) })
	c.must(errors.Join(throttle.reset(), os.Remove(backlog)))
}
