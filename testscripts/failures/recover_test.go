package failures

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// loseHosts simulates the loss of hosts with all their disks.
func loseHosts(t *testing.T, c *cluster.Cluster, names ...string) {
	t.Helper()
	c.KillTree(names...)
	for _, name := range names {
		if err := os.RemoveAll(c.StateDir(name)); err != nil {
			t.Fatal(err)
		}
	}
}

// checkRecoveryRejected runs "ramd recover" and checks that it changes nothing.
func checkRecoveryRejected(t *testing.T, c *cluster.Cluster, node, reason string, flags ...string) {
	t.Helper()
	before := listing(t, c.StateDir(node))
	r := c.Ramd(node, append([]string{"recover", "--force-new-cluster"}, flags...)...)
	if r.Code != 1 || !strings.Contains(r.Stderr, reason) {
		t.Errorf("want %q and exit code 1: %s", reason, r)
	}
	if diff := cmp.Diff(before, listing(t, c.StateDir(node))); diff != "" {
		t.Errorf("a rejected recovery changed the directory (-before +after):\n%s", diff)
	}
}

// listing returns the parts of a node's directories that a recovery changes: the file names and the node's identity.
func listing(t *testing.T, dir string) []string {
	t.Helper()
	var all []string
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	for _, e := range entries {
		if n := e.Name(); strings.HasPrefix(n, "raft") || strings.HasPrefix(n, "identity") {
			all = append(all, n)
		}
	}
	for _, file := range []string{"identity.json", "raft/store.json"} {
		text, _ := os.ReadFile(filepath.Join(dir, file))
		all = append(all, file+": "+string(text))
	}
	return all
}

// runRecover runs "ramd recover", which must succeed, and returns its output.
func runRecover(t *testing.T, c *cluster.Cluster, node string, flags ...string) string {
	t.Helper()
	r := c.Ramd(node, append([]string{"recover", "--force-new-cluster", "--auto-approve"}, flags...)...)
	if r.Code != 0 {
		t.Fatalf("recover: %s", r)
	}
	return r.Stdout
}

// runAndKillRecover runs "ramd recover" and kills it at a random moment.
func runAndKillRecover(t *testing.T, c *cluster.Cluster, node string, flags ...string) {
	t.Helper()
	args := []string{"recover", "--force-new-cluster", "--yes", "--data-dir", c.StateDir(node)}
	cmd := exec.Command(filepath.Join(c.Dir(node), "ramd"), append(args, flags...)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	cluster.SleepRandomly(t, 150*time.Millisecond)
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
}

func TestPrimarySurvivesLossOfMajority(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	s, _ := c.Status()
	survivor := s.Primary
	lost := cluster.Except(cluster.ThreeNodes.Nodes, survivor)
	before := c.Query(survivor, "SELECT count(*)::text FROM ledger")

	c.Part("nothing is recovered while ramd runs", func(t *testing.T) {
		checkRecoveryRejected(t, c, survivor, "already runs on "+c.StateDir(survivor), "--yes")
	})
	c.Part("recovery is rejected while another member responds", func(t *testing.T) {
		c.Stop(survivor)
		checkRecoveryRejected(t, c, survivor, "is not lost: its ramd responds", "--yes")
	})
	kept := filepath.Join(c.Dir(lost[0]), "kept")
	c.Part("recovery is rejected without confirmation", func(t *testing.T) {
		c.KillTree(lost...)
		if err := os.Rename(c.StateDir(lost[0]), kept); err != nil {
			t.Fatal(err)
		}
		loseHosts(t, c, lost[1])
		checkRecoveryRejected(t, c, survivor, "nothing was changed: run this on a terminal, or with --yes")
		if r := c.Ramd(survivor, "recover", "--yes"); r.Code != 2 {
			t.Errorf("without --force-new-cluster: %s", r)
		}
	})
	c.Part("recovery is rejected with another cluster's spec, or one without this node", func(t *testing.T) {
		path := filepath.Join(c.Dir(survivor), "wrong.hcl")
		for text, reason := range map[string]string{
			strings.Replace(cluster.ThreeNodes.String(), `cluster "test"`, `cluster "other"`, 1): `is the spec of cluster "other"`,
			cluster.ThreeNodes.Without(survivor).String():                                        `the spec has no node "` + survivor + `"`,
		} {
			if err := os.WriteFile(path, []byte(c.Text(text)), 0o644); err != nil {
				t.Fatal(err)
			}
			checkRecoveryRejected(t, c, survivor, reason, "--yes", "--spec", path)
		}
		checkRecoveryRejected(t, c, survivor, "belongs to node "+survivor, "--yes", "--node", lost[0])
	})
	c.Part("recovery is rejected for a directory without state", func(t *testing.T) {
		checkRecoveryRejected(t, c, lost[1], "holds no state of a ramd", "--yes")
	})
	c.Part("the known state and the possible loss are shown", func(t *testing.T) {
		cluster.CheckContains(t, runRecover(t, c, survivor),
			"Node "+survivor+" of cluster test", "revision 1, nodes a, b, c", "this node, of term 1", survivor+" (this node)",
			"commits       wait for any 1 of the standbys "+strings.Join(lost, ", "), "ago",
			"Acknowledged writes, if the lost nodes promoted another node",
			strings.Join(lost, " or ")+" started again", "is the only voter of cluster test now", "raft.lost-1", "identity-")
		again := runRecover(t, c, survivor)
		cluster.CheckContains(t, again, "there is nothing to recover")
	})
	c.Part("the node continues as the primary, with its data", func(t *testing.T) {
		c.Start(survivor)
		c.Await("the node is the Raft leader and the primary", func(s status.Status) error {
			if s.Raft.Leader != survivor || s.Primary != survivor || len(s.Raft.Voters) != 1 {
				return errors.New("not yet")
			}
			return cluster.NodeInState(survivor, status.NodeRunning)(s)
		})
		if diff := cmp.Diff(before, c.Query(survivor, "SELECT count(*)::text FROM ledger")); diff != "" {
			t.Errorf("rows (-before +after):\n%s", diff)
		}
	})
	c.Part("a member of the old Raft group is rejected", func(t *testing.T) {
		if err := os.Rename(kept, c.StateDir(lost[0])); err != nil {
			t.Fatal(err)
		}
		c.Start(lost[0])
		c.AwaitLog(lost[0], "ramd starts")
		c.Until("the new group rejects the old member", func() bool {
			return strings.Contains(c.Log(lost[0]), "its certificate does not belong to this cluster")
		})
		s, err := c.StatusOf(survivor)
		if err != nil || len(s.Raft.Voters) != 1 {
			t.Errorf("status of %s: %+v, %v", survivor, s.Raft, err)
		}
		for _, n := range s.Nodes {
			if n.Name == lost[0] && n.State != status.NodeUnreachable {
				t.Errorf("the old member is reported as %s", n.State)
			}
		}
		loseHosts(t, c, lost[0])
	})
	c.Part("the others join again with empty directories", func(t *testing.T) {
		c.Start(lost...)
		c.CheckHealthy()
		s, _ := c.Status()
		if diff := cmp.Diff(cluster.ThreeNodes.Nodes, s.Raft.Voters); diff != "" {
			t.Errorf("voters (-want +got):\n%s", diff)
		}
	})
	c.Part("the new group survives the loss of its first node", func(t *testing.T) {
		c.KillTree(survivor)
		c.AwaitNewPrimary(survivor)
		c.Start(survivor)
		c.CheckHealthy()
	})
	c.Part("recovery with --accept-data-loss completes although it is killed repeatedly", func(t *testing.T) {
		checkLossIsAccepted(t, c, survivor)
	})
}

func TestStandbySurvivesLossOfMajority(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	s, _ := c.Status()
	survivor := cluster.Except(cluster.ThreeNodes.Nodes, s.Primary)[0]
	lost := cluster.Except(cluster.ThreeNodes.Nodes, survivor)
	c.KillTree(cluster.ThreeNodes.Nodes...)
	loseHosts(t, c, lost...)

	c.Part("the possible loss is shown", func(t *testing.T) {
		cluster.CheckContains(t, runRecover(t, c, survivor, "--spec", c.SpecFile(survivor)), s.Primary+", of term 1",
			"Acknowledged writes that were on "+s.Primary, "If they never will, run ramctrl failover --accept-data-loss")
	})
	c.Part("the standby is not promoted automatically, since acknowledged writes may be missing", func(t *testing.T) {
		c.Start(survivor)
		c.Await("status shows the next action", func(s status.Status) error {
			o := s.Failover
			if o == nil || !strings.Contains(o.WaitingFor, "must disconnect from the old primary") ||
				!strings.Contains(o.WaitingFor, "ramctrl failover --accept-data-loss") {
				return fmt.Errorf("not yet: %+v", o)
			}
			if s.Primary != "" {
				t.Errorf("the primary is %s", s.Primary)
			}
			// The same action is shown while it is still starting.
			return cluster.NodeInState(survivor, status.NodeRunning)(s)
		})
	})
	c.Part("the standby is promoted when an operator accepts the loss", func(t *testing.T) {
		r := c.Ctl("failover", "--accept-data-loss", "--auto-approve")
		if r.Code != 1 || !strings.Contains(r.Stdout, "there would be two primaries") {
			t.Errorf("a failover without --old-primary-stopped: %s", r)
		}
		c.CtlOK("failover", "--accept-data-loss", "--old-primary-stopped", "--auto-approve")
		c.AwaitPrimary(survivor)
	})
	c.Part("a spec with this node alone works", func(t *testing.T) {
		c.Apply(cluster.Spec{Nodes: []string{survivor}, Cluster: "  replication { sync_standbys = 0 }"}.String(),
			"--allow-destroy")
		c.CheckHealthy()
	})
	c.Part("a spec with a new node works", func(t *testing.T) {
		c.SetSpec(cluster.Spec{Nodes: []string{survivor, lost[0]}}.String())
		c.WriteSpec(lost[0], cluster.Spec{Nodes: []string{survivor, lost[0]}}.String())
		c.Start(lost[0])
		c.Apply("")
		c.CheckHealthy()
	})
}

// checkLossIsAccepted loses the majority again, and recovers with --accept-data-loss. first is the node of the first
// recovery; this time another node, a standby, survives.
func checkLossIsAccepted(t *testing.T, c *cluster.Cluster, first string) {
	t.Helper()
	s, _ := c.Status()
	survivor := cluster.Except(cluster.ThreeNodes.Nodes, s.Primary, first)[0]
	lost := cluster.Except(cluster.ThreeNodes.Nodes, survivor)
	c.Stop(survivor) // PostgreSQL keeps running under its guard
	c.KillTree(lost...)
	// Their data directories survive, but their membership state does not.
	for _, name := range lost {
		c.WipeRamd(name)
	}
	for range 5 * cluster.Seeds() {
		runAndKillRecover(t, c, survivor, "--accept-data-loss")
	}
	if text := runRecover(t, c, survivor, "--accept-data-loss"); !strings.Contains(text, "there is nothing to recover") {
		cluster.CheckContains(t, text, "even if it lacks writes (--accept-data-loss)")
	}
	found, err := filepath.Glob(filepath.Join(c.StateDir(survivor), "raft?*"))
	if err != nil || len(found) != 1 || !strings.HasSuffix(found[0], "/raft.lost-1") {
		t.Errorf("the siblings of the raft directory are %v, want only the old directory (%v)", found, err)
	}
	c.Start(survivor)
	c.AwaitPrimary(survivor)
	c.Start(lost...)
	c.CheckHealthy()
}
