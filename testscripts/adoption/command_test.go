package adoption

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// strictCommand is the script of an archive_command that rejects another version of a file. It fails while the file
// "fail" exists, and pauses in the middle of a file while "pause" exists.
const strictCommand = `#!/bin/sh -e
home=$(dirname "$0"); to=$home/$(basename "$1")
test ! -e "$home/fail"
exec <"$1"
if [ -e "$to" ]; then touch "$to.again"; exec cmp - "$to"; fi
dd bs=8 count=1 of="$to"
while [ -e "$home/pause" ]; do echo waiting; sleep 0.1; done
cat >>"$to"
touch "$to.complete"
`

func TestArchiveCommandLosesNoWAL(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.OneNode.With("x").WithDefaults().String())
	c.CreateHomes("x")
	path := func(name string) string { return filepath.Join(c.Home("x"), name) }
	must := func(err error) {
		c.T().Helper()
		if err != nil {
			c.T().Fatal(err)
		}
	}
	exists := func(name string) bool {
		_, err := os.Stat(path(name))
		return err == nil
	}
	await := func(name string) { c.Until(name+" exists", func() bool { return exists(name) }) }
	// backlog creates the file "pause" or "fail", and returns three segments that only ram's archive has.
	backlog := func(flag string) (segments []string) {
		must(os.WriteFile(path(flag), nil, 0o644))
		for range 3 {
			c.Write()
			segments = append(segments, c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0])
		}
		c.ArchiveWAL()
		return segments
	}
	resume := func(flag string, segments []string) {
		must(os.Remove(path(flag)))
		for _, segment := range segments {
			await(segment + ".complete")
		}
	}
	must(testenv.WriteProgram(path("command"), []byte(strictCommand)))
	c.InitUnmanaged("a")
	_, url := cluster.EmptyRepository(t)
	s := withSockets(c, cluster.OneNode)
	s.Parameters = fmt.Sprintf("archive_mode = \"on\"\narchive_command = %q\n", path("command")+" %p")
	plain := existing(c, s, "a")
	forwarding := existing(c, s.WithBackups(cluster.RepositoryAt(url)), "a")
	c.SetSpec(forwarding)
	c.Start("a")
	c.AwaitUnmanaged()
	c.Apply(forwarding)

	c.Part("the archive cannot end while the command fails", func(t *testing.T) {
		segments := backlog("fail")
		awaitDestination(c, "archive_command", func(d state.DestinationReport) bool { return d.Backlog > 0 && d.Failure != "" })
		const reason = "lacks WAL that only ram's archive has"
		cluster.CheckContains(t, c.TryApply(plain).String(), "exit code 1", reason)
		cluster.CheckContains(t, c.Ctl("release", "--auto-approve").String(), "exit code 1", reason)
		resume("fail", segments)
	})
	c.Part("a restart of ramd neither truncates nor repeats a file", func(t *testing.T) {
		segments := backlog("pause")
		c.Until("the command is paused", func() bool {
			begun, _ := filepath.Glob(path("0*[0-9A-F]"))
			return !exists(filepath.Base(begun[len(begun)-1]) + ".complete")
		})
		c.Stop("a")
		c.Start("a")
		awaitDestination(c, "archive_command", func(d state.DestinationReport) bool { return strings.Contains(d.Failure, "still running") })
		resume("pause", segments)
		if repeated, _ := filepath.Glob(path("*.again")); len(repeated) > 0 {
			t.Errorf("the command has received files twice: %q", repeated)
		}
	})
	c.Part("the backlog is sent after the archive and its repository are removed, despite a restart", func(*testing.T) {
		segments := backlog("pause")
		c.Apply(plain, "--detach", "--allow-destroy")
		c.Until("the node has the new spec", func() bool { return strings.Contains(c.ReadData("a", "ram.conf"), path("command")) })
		c.Stop("a")
		c.Start("a")
		resume("pause", segments)
		c.AwaitConverged()
	})
	c.Part("a release ends only when the backlog is sent", func(t *testing.T) {
		c.Apply(forwarding, "--allow-destroy")
		segments := backlog("pause")
		c.CtlOK("release", "--auto-approve", "--detach")
		c.AwaitLog("a", "starting it without ram")
		must(os.Remove(path("pause")))
		c.AwaitConverged()
		for _, segment := range segments {
			if !exists(segment + ".complete") {
				t.Errorf("the command lacks %s", segment)
			}
		}
		c.PgCtl("a", "stop", "-m", "fast")
	})
}
