package backups

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestBackupInAnObjectStore(t *testing.T) {
	t.Parallel()
	server := s3server.Start(t)
	spec := cluster.OneNode.WithBackups(cluster.RepositoryAt(server.URL("clusters/test")))
	c := cluster.New(t, spec.String())
	for name, value := range s3server.Env() {
		c.Setenv(name, value)
	}
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	workload.CreateAccounts(c, "a", 2)
	w := startWriter(t, c, "a")
	first := c.BackUp()
	w.end()
	want, target := betweenMarks(t, c)
	c.CtlOK("backup", "verify")
	c.Restore("--to-time", target)
	checkContents(t, c, want)
	c.ArchiveWAL()
	detail := backupOf(c, first)
	if r := detail.Range; r == nil || r.Gap != "" || r.Timeline <= detail.Timeline {
		t.Errorf("recovery range %+v of a backup of timeline %d", r, detail.Timeline)
	}
	// On a node, ramd open finds the repository, its credentials, and a backup that precedes the restore point.
	c.CtlOK("backup", "point", "opened")
	c.BackUp()
	opened := c.CtlOK("backup", "open", "--data-dir", c.StateDir("a"), "--to-point", "opened", "--",
		"psql", "-XAtc", "SELECT 'has accounts' FROM accounts LIMIT 1")
	cluster.CheckContains(t, opened, "has accounts")
	checkNoLeak(t, c, s3server.SecretKey)
}

// checkNoLeak checks that a secret appears in no output of ramctrl, log or command line, and in the environment of no
// process other than ramd.
func checkNoLeak(t *testing.T, c *cluster.Cluster, secret string) {
	t.Helper()
	for _, command := range []string{"status", "backup list", "backup show -v", "operation list", "events", "history", "plan"} {
		for _, format := range []string{"text", "json"} {
			if r := c.Ctl(append(strings.Fields(command), "-o", format)...); strings.Contains(r.String(), secret) {
				t.Errorf("ramctrl %s reveals the secret:\n%s", command, r)
			}
		}
	}
	var observed any
	if err := c.Get("a", "/observed", &observed); err != nil || strings.Contains(fmt.Sprint(observed), secret) {
		t.Errorf("the leader's observations are unreadable or reveal the secret: %v", err)
	}
	for _, path := range []string{c.LogFile("a"), c.StateDir("a") + "/postgresql.log", c.StateDir("a") + "/audit.log"} {
		text, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(text), secret) {
			t.Errorf("%s is unreadable or reveals the secret: %v", path, err)
		}
	}
	for _, p := range c.Processes("a") {
		if strings.Contains(p.Command, secret) {
			t.Errorf("the arguments of a process reveal the secret: %s", p)
		}
		environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.PID))
		if err == nil && !strings.Contains(p.Command, "ramd start") && strings.Contains(string(environment), secret) {
			t.Errorf("the environment of %s contains the secret", p)
		}
	}
}
