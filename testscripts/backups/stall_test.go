package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// blockRecoveryAtEnd makes the restore_command of a node's temporary servers hang at the end of the archive.
func blockRecoveryAtEnd(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	program := filepath.Join(c.Dir(node), "ramd")
	script := fmt.Sprintf(`#!/bin/sh
case "$*" in *--strict*RECOVERYXLOG) '%s.real' "$@" || exec sleep 600; exit;; esac
exec '%[1]s.real' "$@"
`, program)
	if err := os.Rename(program, program+".real"); err != nil {
		t.Fatal(err)
	}
	if err := testenv.WriteProgram(program, []byte(script)); err != nil {
		t.Fatal(err)
	}
}

func TestStalledRecoveryIsReportedAndCanceled(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, repository := cluster.EmptyRepository(t)
	c := cluster.NewIdle(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(repository)).String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.BackUp()
	for range 3 { // recovery replays these segments before it is blocked
		c.Write()
		c.Exec("a", "SELECT pg_switch_wal()::text")
	}
	c.Write()
	c.ArchiveWAL()
	blockRecoveryAtEnd(t, c, "a")

	// cancelStalled waits for the warning, and runs the command that it names.
	cancelStalled := func(work string) {
		warning := regexp.MustCompile(`node a: .*` + work + ` has made no progress for \S+( at LSN 0/\w+)?, .* run ramctrl (.*)`)
		var match []string
		c.Until("status reports that "+work+" has stalled", func() bool {
			s, _ := c.Status()
			match = warning.FindStringSubmatch(strings.Join(s.Warnings, "\n"))
			return match != nil
		})
		if match[1] == "" && work != `\(verify\)` { // the verification is suspended before it reports a position
			t.Errorf("the warning has no position: %s", match[0])
		}
		c.CtlOK(append(strings.Fields(match[2]), "--auto-approve")...)
		c.Until("the warning is gone", func() bool {
			s, ok := c.Status()
			return ok && !strings.Contains(strings.Join(s.Warnings, "\n"), "no progress")
		})
		c.CheckHealthy()
	}
	c.Part("an extraction", func(t *testing.T) {
		c.Extract("--table", "ledger", "--detach")
		cancelStalled(`\(extract\)`)
	})
	c.Part("a restore", func(t *testing.T) {
		c.CtlOK("backup", "restore", "--auto-approve", "--detach")
		cancelStalled("the restore")
	})
	c.Part("a verification", func(t *testing.T) {
		c.Until("a verification is suspended during its recovery", func() bool { return suspendVerification(c, "a") })
		cancelStalled(`\(verify\)`)
	})
}

// suspendVerification starts a verification, and stops its postmaster with a signal. It
// reports false if the recovery had ended by then, or another verification is running.
func suspendVerification(c *cluster.Cluster, node string) bool {
	if c.Ctl("backup", "verify", "--detach").Code != 0 {
		return false
	}
	data := filepath.Join(c.DataDir(node)+".ram-verify", "data")
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
		text, _ := os.ReadFile(filepath.Join(data, "postmaster.pid"))
		first, _, complete := strings.Cut(string(text), "\n")
		pid, _ := strconv.Atoi(first)
		if !complete || pid <= 1 || syscall.Kill(pid, syscall.SIGSTOP) != nil {
			continue
		}
		if _, err := os.Stat(filepath.Join(data, "recovery.signal")); err == nil {
			return true
		}
		_ = syscall.Kill(pid, syscall.SIGCONT)
		break
	}
	return false
}
