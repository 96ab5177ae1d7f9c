package interfaces

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// ramdInfo is a subset of the output of "ramd info".
type ramdInfo struct {
	Node    string    `json:"node"`
	PID     int       `json:"pid"`
	Started time.Time `json:"started"`
}

// checkRamdCommands runs ramd's subcommands on a standby's host. PostgreSQL keeps running throughout.
func checkRamdCommands(t *testing.T, c *cluster.Cluster) {
	server := c.StartedAt("b")
	log := filepath.Join(c.Dir("b"), "log", "ramd.log")
	if err := os.MkdirAll(filepath.Dir(log), 0o755); err != nil {
		t.Fatal(err)
	}
	if r := c.Ramd("b", "stop", "--force", "-o", "json"); r.Code != 0 ||
		!strings.Contains(r.Stdout, "PostgreSQL keeps running") {
		t.Fatalf("%s", r)
	}
	c.AwaitExit("b")
	for _, command := range []string{"status", "health", "info", "stop", "restart"} {
		if r := c.Ramd("b", command, "-o", "json"); r.Code != 3 || r.Stdout != "" {
			t.Errorf("ramd %s, while ramd is not running: %s", command, r)
		}
	}
	if r := c.Ramd("b", "config", "validate", "--spec", c.SpecFile("b"), "--node-id", "2"); r.Code != 0 ||
		!strings.Contains(r.Stdout, "node b of cluster test") {
		t.Errorf("%s", r)
	}
	c.StartWith("b", "--foreground", "--node-id", "2", "--log-file", log)
	c.Until("ramd health exits with code 0", func() bool { return c.Ramd("b", "health").Code == 0 })

	info := func(command ...string) (i ramdInfo) {
		t.Helper()
		r := c.Ramd("b", append(command, "-o", "json")...)
		if err := json.Unmarshal([]byte(r.Stdout), &i); err != nil || r.Code != 0 || i.Node != "b" {
			t.Fatalf("%v, %s", err, r)
		}
		return i
	}
	before := info("info")
	if err := os.Rename(log, log+".1"); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(before.PID, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	c.Until("the log file is recreated", func() bool {
		_, err := os.Stat(log)
		return err == nil
	})
	if r := c.Ramd("b", "restart"); r.Code != 0 {
		t.Fatalf("%s", r)
	}
	c.Until("ramd responds after its restart", func() bool { return c.Ramd("b", "status").Code == 0 })
	if after := info("status"); after.PID != before.PID || !after.Started.After(before.Started) {
		t.Errorf("process %d of %s became %d of %s", before.PID, before.Started, after.PID, after.Started)
	}
	text, err := os.ReadFile(log)
	if err != nil || !strings.Contains(string(text), `"component":"daemon"`) ||
		!strings.Contains(string(text), `"message":"ramd starts"`) {
		t.Errorf("%v, the log file after logrotate and a restart:\n%s", err, text)
	}
	if diff := cmp.Diff(server, c.StartedAt("b")); diff != "" {
		t.Errorf("PostgreSQL was restarted (-before +after):\n%s", diff)
	}
	c.CheckHealthy()
}

// The INI configuration file of earlier ramd versions is enough to start a node.
func TestRamdStartsWithLegacyConfigFile(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Spec{Nodes: []string{"node1"}}.String())
	file := filepath.Join(t.TempDir(), "ramd.conf")
	cluster.WriteFile(t, file, fmt.Sprintf(`[cluster]
node_id = 1
cluster_name = test
primary_host = %s
log_level = debug

[api]
port = 8080
auth_token = hidden

[postgresql]
user = app
`, c.Host("node1")))
	// Environment variables take precedence over the file, but must not contradict it.
	c.Setenv("RAMD_LOG_LEVEL", "warn")
	c.Setenv("RAMD_CLUSTER_NAME", "test")
	c.Setenv("RAMD_API_PORT", "8080")
	c.Setenv("RAMD_NODE_ID", "2")
	r := c.Ramd("node1", "config", "validate", "--config", file)
	if r.Code != 1 || !strings.Contains(r.Stderr, "RAMD_NODE_ID") {
		t.Errorf("%s", r)
	}
	c.Setenv("RAMD_NODE_ID", "1")
	if r := c.Ramd("node1", "config", "validate", "--config", file); r.Code != 0 ||
		!strings.Contains(r.Stdout, "node node1 of cluster test") {
		t.Errorf("%s", r)
	}
	c.StartWith("node1", "--config", file)
	imported := c.Ctl("import", file)
	if imported.Code != 0 || !strings.Contains(imported.Stderr, "[api] auth_token") ||
		strings.Contains(imported.String(), "hidden") {
		t.Errorf("%s", imported)
	}
	c.Apply(imported.Stdout)
	c.CheckHealthy()
	if text, err := os.ReadFile(c.LogFile("node1")); err != nil || strings.Contains(string(text), `"level":"info"`) {
		t.Errorf("%v, the log has messages below its level:\n%s", err, text)
	}
}

// checkLogLevel turns logging of the leader's decisions off and on again.
func checkLogLevel(t *testing.T, c *cluster.Cluster) {
	decisions := func() int {
		t.Helper()
		count := 0
		for _, node := range cluster.ABC {
			text, err := os.ReadFile(c.LogFile(node))
			if err != nil {
				t.Fatal(err)
			}
			count += strings.Count(string(text), `"component":"leader","step":`)
		}
		return count
	}
	if output := c.CtlOK("log-level", "leader", "error"); !strings.Contains(output, "changed on a, b, c.") {
		t.Error(output)
	}
	before := decisions()
	c.CtlOK("reload", "c")
	if now := decisions(); now != before {
		t.Errorf("%d decisions were logged although the level is error", now-before)
	}
	for _, node := range cluster.ABC {
		if output := c.CtlOK("log-level", "default", "--node", node); !strings.Contains(output, "changed on "+node+".") {
			t.Error(output)
		}
	}
	c.CtlOK("reload", "c")
	if decisions() == before {
		t.Error("the leader's decisions are no longer logged")
	}
	if r := c.Ctl("log-level", "leadr", "debug"); r.Code != 2 || !strings.Contains(r.Stderr, "daemon, raft, leader, agent") {
		t.Errorf("%s", r)
	}
}
