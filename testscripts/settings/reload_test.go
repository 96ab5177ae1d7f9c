package settings

import (
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// PostgreSQL 18 accepts the method oauth only while oauth_validator_libraries is set. Otherwise a reload keeps the old
// pg_hba.conf, and a start fails.
const (
	oauthLine     = "host all all 10.9.0.0/16 oauth issuer=https://example.org scope=openid"
	withOAuth     = `hba = ["` + oauthLine + `"]` + "\n"
	withValidator = `oauth_validator_libraries = "no_such"`
)

func TestRejectedReload(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	base := cluster.Spec{Nodes: []string{"a", "b"}}.OnMajor(t, 18)
	c := cluster.NewHealthy(t, base)
	s := base
	s.Postgres, s.Parameters = withOAuth, "work_mem = \"9MB\"\nmax_connections = 120"
	servers := c.StartedAt(s.Nodes...)

	c.Part("the rollout stops, and the last working file is put back", func(t *testing.T) {
		c.Apply(s.String(), "--detach")
		checkRejected(t, c, s.Nodes, "pg_hba.conf line", oauthLine, "oauth_validator_libraries")
		for _, node := range s.Nodes {
			if strings.Contains(c.ReadData(node, "pg_hba.conf"), "oauth") {
				t.Errorf("node %s has the rejected pg_hba.conf", node)
			}
		}
		for _, run := range c.Runs() {
			for _, step := range run.Steps {
				if run.Revision == 2 && step.State == state.StepDone {
					t.Errorf("step %s is shown as done", step.ID)
				}
			}
		}
		if restarted := cluster.Restarted(servers, c.StartedAt(s.Nodes...)); len(restarted) > 0 {
			t.Errorf("the rollout has restarted %v", restarted)
		}
		c.AwaitHealthFailure("pg_hba.conf line")
	})
	c.Part("a later revision makes the same line valid", func(t *testing.T) {
		s.Parameters = withValidator
		c.Apply(s.String())
		c.CheckHealthy()
		cluster.CheckContains(t, c.ReadData("b", "pg_hba.conf"), oauthLine)
	})
}

func TestRejectedParametersOfALibrary(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	const name, preload = "pg_stat_statements.max", "shared_preload_libraries = \"pg_stat_statements\"\n"
	withSize := func(size string) cluster.Spec {
		return cluster.Spec{Nodes: []string{"a", "b"}, Parameters: preload + `"` + name + `" = ` + size}
	}
	c := cluster.NewHealthy(t, withSize("1000"))
	awaitSize := func(want string) {
		c.AwaitUpstream("a", "b")
		for _, node := range []string{"a", "b"} {
			c.Until("node "+node+" has the value "+want, func() bool { return c.Query(node, "SHOW "+name)[0] == want })
		}
	}
	c.Part("a value that is out of range is rejected", func(*testing.T) {
		c.Apply(withSize("5").String(), "--detach")
		c.AwaitHealthFailure(name)
		awaitSize("1000")
	})
	c.Part("a valid value has the planned restart", func(t *testing.T) {
		r := c.Apply(withSize("2000").String())
		cluster.CheckContains(t, r.Stdout+r.Stderr, "# forces restart")
		awaitSize("2000")
	})
	c.Part("a server that lacks the memory starts with the last value", func(*testing.T) {
		c.Apply(withSize("1000000000").String(), "--detach")
		c.AwaitLog("b", "starting it with those that last worked")
		c.AwaitHealthFailure(name)
		awaitSize("2000")
		c.Apply(withSize("3000").String())
		c.CheckHealthy()
		awaitSize("3000")
	})
}

func TestRejectedReloadAndRestarts(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.ThreeNodes.OnMajor(t, 18)
	const collector = "logging_collector = true\n"
	s.Postgres, s.Parameters = withOAuth, collector+withValidator
	c := cluster.NewHealthy(t, s)
	s.Parameters = collector

	c.Part("a removed parameter makes an unchanged line invalid, also for a node that is down", func(t *testing.T) {
		c.StopPostgres("c")
		c.Apply(s.String(), "--detach")
		checkRejected(t, c, []string{"a", "b"}, oauthLine)
		c.Start("c")
		checkRejected(t, c, []string{"c"}, "pg_hba.conf", "oauth_validator_libraries")
		c.AwaitUpstream("a", "b", "c")
	})
	c.Part("crashes, restarts and switchovers work meanwhile", func(t *testing.T) {
		restarts := func(node string, cause func()) {
			before := c.Postmaster(node)
			cause()
			c.Until("node "+node+" has restarted", func() bool { now := c.Postmaster(node); return now != 0 && now != before })
			c.AwaitUpstream("a", "b", "c")
		}
		restarts("b", func() { _ = syscall.Kill(c.FindProcess("b", "postgres", "ram.started").PID, syscall.SIGKILL) })
		restarts("c", func() { c.CtlOK("restart", "c", "--auto-approve", "--detach") })
		c.Until("a switchover begins", func() bool { return c.Ctl("switchover", "--to", "b", "--auto-approve", "--detach").Code == 0 })
		c.AwaitUpstream("b", "a", "c")
		checkRejected(t, c, s.Nodes, "pg_hba.conf")
	})
	c.Part("an invalid manual line that the drift policy keeps does not hide a later change", func(t *testing.T) {
		s.Postgres, s.Cluster = "", `drift { report = ["postgres.hba"] }`
		c.Apply(s.String())
		c.CheckHealthy()
		const manual = "host all all 10.7.0.0/16 reject"
		c.Append("a", "pg_hba.conf", oauthLine+"\n"+manual+"\n")
		s.Postgres = `hba = ["host all all 10.8.0.0/16 reject"]` + "\n"
		c.Apply(s.String())
		if text := c.ReadData("a", "pg_hba.conf"); strings.Contains(text, "oauth") || !strings.Contains(text, manual) {
			t.Errorf("pg_hba.conf should have lost only the invalid line:\n%s", text)
		}
	})
}

// A log in another language shows the cause of a failed start no better than this one.
func TestRejectedHBAIsRevertedWithoutALog(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.ThreeNodes.OnMajor(t, 18)
	const silent = "log_min_messages = \"panic\"\n"
	s.Postgres, s.Parameters = withOAuth, silent+withValidator
	c := cluster.NewHealthy(t, s)
	s.Parameters = silent
	c.StopPostgres("c")
	c.Apply(s.String(), "--detach")
	checkRejected(t, c, []string{"a", "b"}, oauthLine)
	// The node gets its new assignment only once it is back, and could start with the old one until then.
	taken, err := net.Listen("tcp", net.JoinHostPort(c.Host("c"), "5432"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	c.Start("c")
	c.Until("node c has written its new settings", func() bool {
		return !strings.Contains(c.ReadData("c", "ram.conf"), "oauth_validator_libraries")
	})
	taken.Close()
	checkRejected(t, c, []string{"c"}, "PostgreSQL did not start")
	c.AwaitUpstream("a", "b", "c")
}

// checkRejected waits until the status shows that each of nodes has rejected its configuration, for a reason that
// contains parts.
func checkRejected(t *testing.T, c *cluster.Cluster, nodes []string, parts ...string) {
	t.Helper()
	for _, node := range nodes {
		c.Await("node "+node+" reports the error", cluster.Blocked(append(parts, "node "+node+":")...))
	}
}
