package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var defaultPorts = spec.NewNode("a", 1).Ports

// awaitStatusText waits until the output of ramctrl status matches a regular expression.
func (c *Cluster) awaitStatusText(pattern string) {
	c.T().Helper()
	expected := regexp.MustCompile(pattern)
	c.Until("the status matches "+pattern, func() bool { return expected.MatchString(c.Ctl("status").Stdout) })
}

// portBlocked blocks new connections to a port of a standby. ifLost is the expected row of the survival table for the
// primary.
func portBlocked(c *Cluster, port int, name, ifLost string) {
	c.T().Helper()
	primary := c.AwaitConverged().Primary
	standby := c.Others(primary)[0]
	c.Net.BlockPort(standby, uint16(port))
	// The switchover checks for itself, without waiting for the periodic checks.
	if r := c.Ctl("switchover", "--to", standby, "--auto-approve"); r.Code == 0 || !strings.Contains(r.Stdout, "connect to its "+name) {
		c.T().Fatalf("the switchover must be rejected because of the %s: %s", name, r)
	}
	c.AwaitHealthFailure("cannot connect to its " + name)
	c.awaitStatusText("cannot connect to its " + name + `.*\[connection_failing.* -> check the firewalls`)
	c.awaitStatusText(`(?m)^  node (\w+, |\w+ or )*` + primary + `\b.*  ` + ifLost)
	c.Net.Heal()
	c.AwaitConverged()
}

func raftPortBlocked(c *Cluster) { portBlocked(c, defaultPorts.Raft, "Raft port", "manual +stop") }

// checkCutOff checks the status of a passive site that has no contact with the active one.
func (c *Cluster) checkCutOff(site string) {
	c.T().Helper()
	nodes := siteNodes[site]
	running := regexp.MustCompile(`(?m)^  ` + nodes[1] + ` +standby +running `)
	c.Until("site "+site+" reports that it is cut off, and its running nodes", func() bool {
		out := c.CtlAt(nodes[:1], "status").Stdout
		return strings.Contains(out, "CUT OFF: site "+site) && strings.Contains(out, "ramctrl failover takeover --site "+site) &&
			running.MatchString(out) && !strings.Contains(out, "NO QUORUM")
	})
}

func TestFaultsBlockedPorts(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Relaxed)
	c.Part("the API port", func(*testing.T) {
		standby := c.Others(c.AwaitLeaderOffPrimary().Primary, c.Leader())[0]
		c.Net.BlockPort(standby, uint16(defaultPorts.API))
		c.Await("the periodic checks find it", cluster.NodeHasReason(standby, "cannot connect to its API port"))
		c.Net.Heal()
		c.AwaitConverged()
	})
	c.Part("the API port of the Raft leader", func(*testing.T) {
		leader := c.AwaitLeaderOffPrimary().Raft.Leader
		c.Net.BlockPort(leader, uint16(defaultPorts.API))
		c.Await("another node leads", func(s status.Status) error {
			if s.Raft.Leader == leader {
				return fmt.Errorf("node %s still leads", leader)
			}
			return cluster.NodeHasReason(leader, "cannot connect to its API port")(s)
		})
		c.Net.Heal()
		c.AwaitConverged()
	})
	c.Part("the API port of the Raft leader, during a pause", func(*testing.T) {
		leader := c.AwaitLeaderOffPrimary().Raft.Leader
		c.CtlOK("pause")
		c.Net.BlockPort(leader, uint16(defaultPorts.API))
		c.Await("another node leads", func(s status.Status) error {
			if s.Raft.Leader == leader {
				return fmt.Errorf("node %s still leads", leader)
			}
			return nil
		})
		c.Net.Heal()
		c.CtlOK("resume")
		c.AwaitConverged()
	})
	c.Part("the PostgreSQL port", func(*testing.T) { portBlocked(c, defaultPorts.Postgres, "PostgreSQL port", "automatic +stop") })
	c.Part("the checks leave no error in the servers' logs", func(t *testing.T) {
		before := c.serverLog("b")
		c.Barrier()
		c.Barrier()
		if added := strings.TrimPrefix(c.serverLog("b"), before); regexp.MustCompile(`FATAL|ERROR|could not`).MatchString(added) {
			t.Error(added)
		}
	})
}

func (c *Cluster) serverLog(node string) string {
	c.T().Helper()
	text, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
	c.must(err)
	return string(text)
}

// runOn runs a command on the host of a node.
func (c *Cluster) runOn(node string, args ...string) {
	c.T().Helper()
	if r := c.Run(node, exec.Command(args[0], args[1:]...)); r.Code != 0 {
		c.T().Fatal(r)
	}
}

func TestFaultsStandbyCannotReplicate(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Relaxed)
	primary := c.Primary()
	standby := c.Others(primary)[0]
	// Each attempt fails at once, as with a wrong password or certificate.
	route := []string{"to", c.Host(primary), "ipproto", "tcp", "dport", fmt.Sprint(defaultPorts.Postgres), "prohibit"}
	c.runOn(standby, slices.Concat([]string{"ip", "rule", "add"}, route)...)
	c.execOn(standby, "SELECT pg_terminate_backend(pid) FROM pg_stat_wal_receiver")
	interval := func(want string) func() bool {
		return func() bool { return c.Query(standby, "SHOW wal_retrieve_retry_interval")[0] == want }
	}
	c.Part("the note has PostgreSQL's reason", func(*testing.T) {
		c.Await("the reason is shown", cluster.NodeHasReason(standby, "does not replicate", "could not connect to the primary server", "Permission denied"))
	})
	c.Until("the standby retries, and logs, less often", interval("5s"))
	c.runOn(standby, slices.Concat([]string{"ip", "rule", "del"}, route)...)
	c.AwaitConverged()
	c.Until("the standby would reconnect quickly again", interval("100ms"))
	if i := slices.IndexFunc(c.Events(), func(e state.Event) bool { return e.Kind == state.EventDrift }); i >= 0 {
		t.Errorf("the interval was taken for a manual change: %+v", c.Events()[i])
	}
}

func TestFaultsListenAddressIsAbsentAtBoot(t *testing.T) {
	testenv.Nightly(t)
	const address = "10.78.0.2"
	s := threeNodes
	s.Node = map[string]string{"b": fmt.Sprintf("    parameters = { listen_addresses = %q }\n", address)}
	c := parallel(t, s, Relaxed)
	c.Start(s.Nodes...)
	c.Apply("")
	c.Await("the address is reported", cluster.NodeHasReason("b", "does not listen on "+address))
	before := c.Postmaster("b")
	c.runOn("b", "ip", "address", "add", address+"/32", "dev", "lo")
	c.AwaitConverged()
	if c.Postmaster("b") == before {
		t.Error("the cluster has converged, but the server was not restarted")
	}
}

// Debian's installer maps the name of a machine to 127.0.1.1 in its own /etc/hosts.
func TestFaultsHostNameIsLoopback(t *testing.T) {
	testenv.Nightly(t)
	dirs := map[string]string{"a": t.TempDir(), "b": t.TempDir(), "c": t.TempDir()} // they must outlive the cluster
	c := parallel(t, threeNodes, Relaxed)
	written, err := os.ReadFile(c.ApplyFile(""))
	c.must(err)
	text, hosts := string(written), "127.0.0.1 localhost\n"
	for _, node := range c.Nodes() {
		text = strings.Replace(text, `"`+c.Host(node)+`"`, `"`+node+`.ram.test"`, 1)
		hosts += fmt.Sprintf("%s %s.ram.test\n", c.Host(node), node)
	}
	c.SetSpec(text)
	start := func(node, content string) {
		c.must(os.WriteFile(filepath.Join(dirs[node], "hosts"), []byte(content), 0o644))
		c.OverlayEtc(dirs[node])
		c.Start(node)
	}
	debian := strings.Replace(hosts, c.Host("c"), "127.0.1.1", 1)
	const hint = "the name c.ram.test resolves to 127.0.1.1 on its own host"
	repair := func() {
		c.must(os.WriteFile(filepath.Join(dirs["c"], "hosts"), []byte(hosts), 0o644))
		if c.AwaitExit("c") == 0 {
			t.Error("systemd would not restart ramd")
		}
		c.Start("c")
	}
	start("a", hosts)
	start("b", hosts)
	start("c", debian)
	c.AwaitLog("c", hint)
	repair()
	c.Apply("")
	c.AwaitConverged()

	c.KillHost("c")
	start("c", debian)
	c.Await("a member that boots with that line is unhealthy", cluster.NodeHasReason("c", hint))
	repair()
	c.AwaitConverged()
}

func TestFaultsHeadlineWithoutAPrimary(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, cluster.Spec{Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}}, Relaxed)
	primary := c.Primary()
	c.KillTree(c.Nodes()...)
	c.Start(primary, "w") // only the missing standby could show that the primary has all WAL
	c.awaitStatusText("^Cluster test  NO PRIMARY: PostgreSQL on node " + primary + " is stopped")
}
