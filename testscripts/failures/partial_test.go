package failures

import (
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestPartialFailures breaks servers in ways that leave their ramd, and sometimes their postmaster, running.
func TestPartialFailures(t *testing.T) {
	t.Parallel()
	s := cluster.ThreeNodes
	s.Parameters = "logging_collector = true\nlog_filename = \"server.log\"\n"
	c := cluster.NewHealthy(t, s.WithFailover())

	c.Part("a killed backend causes a failover, and the log survives the rewind", func(t *testing.T) {
		old, seq := c.Primary(), c.LastEvent()
		// The postmaster cannot begin crash recovery until all its children have exited, so a suspended child delays
		// it.
		signalProcess(t, c.FindProcess(old, "background writer").PID, syscall.SIGSTOP)
		backend := int(c.Connect(old).PgConn().PID())
		c.WriteUnreplicated(old)
		signalProcess(t, backend, syscall.SIGKILL)
		c.AwaitEvent(seq, "a PostgreSQL process on node "+old+" has crashed")
		c.AwaitNewPrimary(old)
		c.CheckHealthy()
		cluster.CheckContains(t, c.CtlOK("status"), "last failover", "from node "+old, "signal 9")
		log, err := os.ReadFile(filepath.Join(c.DataDir(old), "log", "server.log"))
		if want := "(PID " + strconv.Itoa(backend) + ") was terminated by signal 9"; !strings.Contains(string(log), want) {
			t.Errorf("the log of %s lacks %q: %v\n%s", old, want, err, log)
		}
	})

	c.Part("a primary that rejects every login is replaced", func(t *testing.T) { rejectedLogins(t, c) })

	c.Part("a killed backend of a standby causes an event", func(t *testing.T) {
		node, seq := "a", c.LastEvent()
		if node == c.Primary() {
			node = "b"
		}
		signalProcess(t, int(c.Connect(node).PgConn().PID()), syscall.SIGKILL)
		c.AwaitEvent(seq, "node "+node+" had a crash of a PostgreSQL process")
		c.CheckHealthy()
	})

	c.Part("health checks fail during a slow shutdown", func(t *testing.T) {
		node := "a"
		if node == c.Primary() {
			node = "b"
		}
		checkpointer := c.FindProcess(node, "checkpointer").PID
		signalProcess(t, checkpointer, syscall.SIGSTOP)
		c.CtlOK("restart", node, "--auto-approve", "--detach")
		c.Until("/replica fails", func() bool {
			return healthCheckStatus(t, c, node, "/replica") == http.StatusServiceUnavailable
		})
		signalProcess(t, checkpointer, syscall.SIGCONT) // fails unless the server is still shutting down
		c.CheckHealthy()
	})

	c.Part("a damaged control file causes a failover, and reinit repairs the node", func(t *testing.T) {
		old := c.Primary()
		postmaster := c.Postmaster(old)
		signalProcess(t, c.FindProcess(old, "checkpointer").PID, syscall.SIGSTOP) // it would write the file again
		if err := os.Truncate(filepath.Join(c.DataDir(old), "global", "pg_control"), 0); err != nil {
			t.Fatal(err)
		}
		signalProcess(t, postmaster, syscall.SIGKILL)
		c.AwaitNewPrimary(old)
		for _, path := range []string{"/primary", "/replica", "/health"} {
			if code := healthCheckStatus(t, c, old, path); code != http.StatusServiceUnavailable {
				t.Errorf("%s of %s returns %d, want 503", path, old, code)
			}
		}
		c.Await("status names the remedy", cluster.Blocked("pg_control", "ramctrl nodes reinit "+old))
		c.CtlOK("reinit", old, "--auto-approve")
		c.CheckHealthy()
		if kept, _ := filepath.Glob(c.DataDir(old) + ".ram-removed-*"); len(kept) != 1 {
			t.Errorf("the damaged directory was not kept: %q", kept)
		}
	})
}

func signalProcess(t *testing.T, pid int, signal syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, signal); err != nil {
		t.Fatal(err)
	}
}

func healthCheckStatus(t *testing.T, c *cluster.Cluster, node, path string) int {
	t.Helper()
	response, err := http.Get("http://" + c.Addr(node) + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}
