package testscripts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/cluster"
)

// interceptRecovery returns a function that makes the restore_command of a node's temporary servers hang when it is
// called for a WAL segment. It replaces the file of the running ramd with a script.
func interceptRecovery(t *testing.T, c *cluster.Cluster, node string) (blockAt func(segment string)) {
	t.Helper()
	program, blocked := filepath.Join(c.Dir(node), "ramd"), filepath.Join(c.Dir(node), "blocked-segment")
	script := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *--strict*$(cat '%s')*) exec sleep 600;; esac\nexec '%s.real' \"$@\"\n",
		blocked, program)
	if err := os.Rename(program, program+".real"); err != nil {
		t.Fatal(err)
	}
	if err := testenv.WriteProgram(program, []byte(script)); err != nil {
		t.Fatal(err)
	}
	return func(segment string) { writeFile(t, blocked, segment) }
}

func TestStalledRecoveryIsReportedAndCanceled(t *testing.T) {
	t.Parallel()
	_, repository := emptyRepository(t)
	c := cluster.NewIdle(t, backedUp(alone, repositoryAt(repository)).String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	first := c.Query("a", "SELECT pg_walfile_name($1::text::pg_lsn + 1)", backupOf(c, backUp(c)).StartLSN.String())[0]
	for range 3 { // recovery replays these segments before it is blocked
		c.Write()
		c.Exec("a", "SELECT pg_switch_wal()::text")
	}
	c.Write()
	segment := c.Query("a", "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	archiveWAL(c)
	blockAt := interceptRecovery(t, c, "a")
	blockAt(segment)

	// cancelStalled waits for the warning, and runs the command that it names.
	cancelStalled := func(work string, flags ...string) {
		warning := regexp.MustCompile(work + ` on node a has made no progress for \S+( at LSN 0/\w+)?, .* run ramctrl (.*)`)
		var match []string
		c.Until("status reports that "+work+" has stalled", func() bool {
			s, _ := c.Status()
			match = warning.FindStringSubmatch(strings.Join(s.Warnings, "\n"))
			return match != nil
		})
		if match[1] == "" && work != `\(verify\)` { // the verification is blocked before it has replayed any WAL
			t.Errorf("the warning has no position: %s", match[0])
		}
		c.CtlOK(append(strings.Fields(match[2]), flags...)...)
		c.Until("the warning is gone", func() bool {
			s, ok := c.Status()
			return ok && !strings.Contains(strings.Join(s.Warnings, "\n"), "no progress")
		})
		c.CheckHealthy()
	}
	c.Part("an extraction", func(t *testing.T) {
		extract(c, "--table", "ledger", "--detach")
		cancelStalled(`\(extract\)`)
	})
	c.Part("a restore", func(t *testing.T) {
		c.CtlOK("backup", "restore", "--auto-approve", "--detach")
		cancelStalled("the restore", "--auto-approve")
	})
	c.Part("a verification", func(t *testing.T) {
		blockAt(first)
		c.CtlOK("backup", "verify", "--detach")
		cancelStalled(`\(verify\)`)
	})
}
