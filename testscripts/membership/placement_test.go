package membership

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestPlanDryRunsTheSpecOnTheHosts(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: []string{"a"}, Cluster: "  replication { sync_standbys = 0 }\n"}
	c := cluster.New(t, base.String())
	c.Start("a")
	c.AwaitFormed()
	rejected := func(spec string, parts ...string) {
		t.Helper()
		r := c.TryApply(spec)
		for _, part := range append(parts, "Rejected:", "node a") {
			if r.Code != 1 || !strings.Contains(r.Stdout, part) {
				t.Errorf("%q is missing from: %s", part, r)
			}
		}
	}
	in := func(dataDir string) cluster.Spec {
		s := base
		s.Node = map[string]string{"a": fmt.Sprintf("data_dir = %q", dataDir)}
		return s
	}

	key := filepath.Join(c.Dir("a"), "backup.key")
	archived := base
	archived.Cluster += fmt.Sprintf("  repository \"main\" {\n    url = \"file://%s\"\n    encryption { key_file = %q }\n  }\n"+
		"  archive { repository = \"main\" }\n", filepath.Join(c.Dir("a"), "backups"), key)
	rejected(archived.String(), "repository main", key, "does not exist")
	rejected(in("/proc/nowhere/data").String(), "/proc/nowhere/data", "data_dir")
	listener, err := net.Listen("tcp", c.Host("a")+":5432")
	if err != nil {
		t.Fatal(err)
	}
	rejected(base.String(), "5432", fmt.Sprintf("process %d", os.Getpid()))
	listener.Close()
	if as, err := user.Lookup("postgres"); err == nil && os.Geteuid() == 0 {
		uid, _ := strconv.Atoi(as.Uid)
		if err := os.Chown(c.Dir("a"), uid, -1); err != nil {
			t.Fatal(err)
		}
		rejected(base.String(), c.StateDir("a"), "system user postgres can modify", "--data-dir")
		if err := os.Chown(c.Dir("a"), 0, -1); err != nil {
			t.Fatal(err)
		}
	}

	c.Part("settings of a node that does not exist yet can be corrected", func(t *testing.T) {
		first := filepath.Join(c.Dir("a"), "first")
		wrong := in(first)
		wrong.Parameters = `shared_buffers = "900GB"`
		if r := c.TryApply(strings.Replace(wrong.String(), "      shared_buffers = \"16MB\"\n", "", 1)); r.Code != 1 {
			t.Errorf("apply: %s", r)
		}
		c.Apply(in(filepath.Join(c.Dir("a"), "second")).String())
		c.CheckHealthy()
		c.Until("the first data directory is gone", func() bool {
			_, err := os.Stat(first)
			return errors.Is(err, os.ErrNotExist)
		})
	})
	checkHostPolicy(c, in(filepath.Join(c.Dir("a"), "second")))
}

func TestNodesMove(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	s := cluster.ThreeNodes
	s.Node = map[string]string{}

	c.Part("the data of a standby moves to another directory", func(t *testing.T) {
		s.Node["b"] = fmt.Sprintf("data_dir = %q", filepath.Join(c.Dir("b"), "moved"))
		c.Apply(s.String())
		c.CheckHealthy()
		if _, err := os.Stat(filepath.Join(c.Dir("b"), "moved", "PG_VERSION")); err != nil {
			t.Error(err)
		}
		c.Until("the previous data directory is gone", func() bool {
			_, err := os.Stat(c.DataDir("b"))
			return errors.Is(err, os.ErrNotExist)
		})
	})
	c.Part("the data of the primary moves after a switchover", func(t *testing.T) {
		s.Node["a"] = fmt.Sprintf("data_dir = %q", filepath.Join(c.Dir("a"), "moved"))
		if r := c.TryApply(s.String()); r.Code != 1 || !strings.Contains(r.String(), "run ramctrl switchover") {
			t.Errorf("apply: %s", r)
		}
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.CheckHealthy()
		if _, err := os.Stat(filepath.Join(c.Dir("a"), "moved", "PG_VERSION")); err != nil {
			t.Error(err)
		}
	})
	for _, name := range []string{"c", "b"} { // a standby, and the primary
		c.Part("node "+name+" gets another address", func(*testing.T) {
			c.MoveHost(name)
			c.Apply(s.String(), "--detach")
			c.Await("the plan shows the next action", func(now status.Status) error {
				if now.Converged {
					return errors.New("converged")
				}
				return nil
			})
			restartReaddressed(c, s, name)
			c.CheckHealthy()
		})
	}
	c.Part("all nodes get other addresses at the same time", func(t *testing.T) {
		previous := c.Addr("a")
		for _, name := range s.Nodes {
			c.MoveHost(name)
		}
		if r := c.TryApply(s.String(), "--detach", "--addr", previous); r.Code != 0 {
			t.Fatalf("apply: %s", r)
		}
		restartReaddressed(c, s, s.Nodes...)
		c.CheckHealthy()
	})
	c.Part("all nodes get other addresses before the new spec is applied", func(*testing.T) {
		for _, name := range s.Nodes {
			c.MoveHost(name)
		}
		restartReaddressed(c, s, s.Nodes...)
		c.Apply(s.String())
		c.CheckHealthy()
	})
}

// restartReaddressed restarts the ramds of nodes whose addresses have changed in a spec.
func restartReaddressed(c *cluster.Cluster, s cluster.Spec, names ...string) {
	c.Stop(names...)
	for _, name := range names {
		c.WriteSpec(name, s.String())
	}
	c.Start(names...)
}

// Only a Raft leader can change a member's address, and electing one requires both voters. Node a, which stays, has log
// entries that b lacks, so only a can be elected. It must therefore find b at the new address.
func TestOneOfTwoVotersMoves(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b"}}
	c := cluster.NewHealthy(t, s)
	oldSpec := c.Text(s.String())
	c.MoveHost("b")
	c.Apply(s.String(), "--detach") // while this run is pending, a does not transfer the leadership to b
	c.WriteSpec("b", oldSpec)
	for c.Leader() != "a" {
		c.Kill9("b")
		c.Await("a takes part in an election", func(now status.Status) error {
			if now.Raft.Leader != "" {
				return fmt.Errorf("the leader is %q", now.Raft.Leader)
			}
			return nil
		})
		c.Start("b")
	}
	c.Await("b follows", func(now status.Status) error {
		if b := cluster.NodeStatus(now, "b"); !b.Healthy {
			return fmt.Errorf("node b: %+v", b)
		}
		return nil
	})
	c.Kill9("b")
	// The request returns when node a steps down for lack of followers.
	err := c.RequestAs(c.Token(), "a", http.MethodPost, "/tokens/create",
		map[string]string{"name": "unconfirmed", "role": "viewer"}, nil)
	if err == nil {
		t.Fatal("one of two voters has committed a change")
	}
	c.WriteSpec("b", s.String())
	c.Start("b")
	c.CheckHealthy()
}
