package membership

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// refusalByNewMember matches Raft's warning about a node that has just joined.
var refusalByNewMember = regexp.MustCompile(`\{Nonvoter d#.*connection refused`)

func TestTopologyNodesAreAddedAndRemoved(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	four := cluster.ThreeNodes.With("d")

	c.Part("a node is added and removed in SQL", func(t *testing.T) { changesNodesInSQL(t, c) })
	c.Part("a node is added and removed over REST", func(t *testing.T) { changesNodesOverREST(t, c) })
	c.Part("the replication to a standby is stopped and started over REST", func(t *testing.T) { stopsReplication(t, c) })
	c.Part("a node is added before its ramd runs", func(t *testing.T) {
		c.Apply(four.String(), "--detach")
		c.Await("the plan waits for the ramd of d", func(s status.Status) error {
			if n := cluster.NodeStatus(s, "d"); !strings.Contains(n.Reason, "ramd start --node d") || s.Converged {
				return fmt.Errorf("converged %t, node d: %+v", s.Converged, n)
			}
			return nil
		})
		c.Start("d")
		c.CheckHealthy()
		if s := c.AwaitConverged(); !slices.Equal(s.Raft.Voters, []string{"a", "b", "c", "d"}) {
			t.Errorf("voters are %q", s.Raft.Voters)
		}
	})
	c.Part("tokens have roles, and the audit log names them", tokensHaveRoles(c))
	c.Part("a removed node stops, and its data is kept", func(t *testing.T) {
		c.Apply(cluster.ThreeNodes.String(), "--allow-destroy")
		c.CheckRemoved("d")
		c.CheckHealthy()
		if s := c.AwaitConverged(); !slices.Equal(s.Raft.Voters, []string{"a", "b", "c"}) ||
			cluster.NodeStatus(s, "d").Name != "" {
			t.Errorf("node d is still a member: %+v", s)
		}
	})
	c.Part("the node is added again under its name, with its ramd still running", func(*testing.T) {
		c.Apply(four.String())
		c.CheckHealthy()
	})
	for how, end := range map[string]func(...string){"its host is down": c.KillTree, "only its ramd is down": c.Kill9} {
		c.Part("a node is removed while "+how+", and leaves when it restarts", func(t *testing.T) {
			end("d")
			c.Await("node d is reported as unreachable", cluster.NodeInState("d", status.NodeUnreachable))
			checkAuditReportsMissingNode(t, c, "d")
			c.Apply(cluster.ThreeNodes.String(), "--allow-destroy")
			replacesSecrets(t, c)
			c.Start("d")
			c.CheckRemoved("d")
			c.CheckHealthy()
			leader := c.AwaitConverged().Raft.Leader
			logged := len(c.Log(leader))
			c.Apply(four.String())
			c.CheckHealthy()
			if refusal := refusalByNewMember.FindString(c.Log(leader)[logged:]); refusal != "" {
				t.Errorf("the leader has reused a refusal from the time when node d was down: %s", refusal)
			}
		})
	}
	c.Part("the Raft leader is removed", func(t *testing.T) {
		c.MoveLeader("d")
		c.Apply(cluster.ThreeNodes.String(), "--allow-destroy")
		c.CheckRemoved("d")
		c.CheckHealthy()
		if leader := c.Leader(); leader == "d" {
			t.Error("node d is the leader although it has left")
		}
	})
}

// incarnations returns the incarnation of each member, by name. A member gets a new incarnation when it rejoins with an
// empty state directory.
func incarnations(t *testing.T, c *cluster.Cluster) map[string]string {
	t.Helper()
	var nodes []struct {
		Name        string `json:"name"`
		Incarnation string `json:"incarnation"`
	}
	c.Until("the Raft leader lists the nodes", func() bool { return c.Get(c.Leader(), "/nodes", &nodes) == nil })
	all := map[string]string{}
	for _, n := range nodes {
		all[n.Name] = n.Incarnation
	}
	return all
}

func TestTopologyWipedDisks(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithFailover().String())
	key := filepath.Join(t.TempDir(), "cluster.key")
	c.CtlOK("keygen", key)
	c.Setenv("RAMD_KEY_FILE", key)
	c.Start(cluster.ThreeNodes.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	systemID := c.Query("a", "SELECT system_identifier::text FROM pg_control_system()")[0]

	afterWipe := func(part, name string, wipe func()) {
		c.Part(part, func(t *testing.T) {
			before := incarnations(t, c)
			wipe()
			c.Start(name)
			c.Await("node "+name+" is a new member", func(status.Status) error {
				if now := incarnations(t, c); now[name] == before[name] || now[name] == "" {
					return fmt.Errorf("incarnations %v", now)
				}
				return nil
			})
			c.CheckHealthy()
			now := incarnations(t, c)
			delete(before, name)
			delete(now, name)
			if diff := cmp.Diff(before, now); diff != "" {
				t.Errorf("the other members changed (-before +now):\n%s", diff)
			}
			if got := c.Query("a", "SELECT system_identifier::text FROM pg_control_system()")[0]; got != systemID {
				t.Errorf("the system identifier was %s and is %s", systemID, got)
			}
			if s := c.AwaitConverged(); !slices.Equal(s.Raft.Voters, []string{"a", "b", "c"}) {
				t.Errorf("voters are %q", s.Raft.Voters)
			}
			// A primary may have written WAL that no standby has. Its proof is gone, so S11 then requires a clone.
			diverged := strings.Count(c.Log(name), "its WAL differs from the primary's")
			if name != "a" {
				diverged = 0
			}
			if aside, _ := filepath.Glob(c.DataDir(name) + ".ram-removed-*"); len(aside) > diverged {
				t.Errorf("the data directory was retired: %q", aside)
			}
		})
	}
	afterWipe("ramd's directory of a standby, with its PostgreSQL running", "b", func() {
		c.MoveLeader("c")
		c.Kill9("b")
		c.WipeRamd("b")
	})
	afterWipe("ramd's directory of a standby, after a power failure", "b", func() {
		c.KillTree("b")
		c.WipeRamd("b")
	})
	afterWipe("all files of a standby", "b", func() {
		c.KillTree("b")
		c.WipeRamd("b")
		c.WipeData("b")
	})
	c.Part("another user takes the port of a stopped ramd, and receives no secret", func(t *testing.T) {
		checkImpostor(t, c, "b")
	})
	afterWipe("ramd's directory of the Raft leader", "c", func() {
		c.MoveLeader("c")
		c.KillTree("c")
		c.WipeRamd("c")
	})
	afterWipe("ramd's directory of the primary, after a power failure", "a", func() {
		c.KillTree("a")
		c.WipeRamd("a")
	})
	afterWipe("ramd's directory of the primary, with its PostgreSQL running", "a", func() {
		c.Kill9("a")
		c.WipeRamd("a")
	})
	afterWipe("only the Raft directory of the primary, as ramd advises when it is damaged", "a", func() {
		c.Kill9("a")
		err := os.Rename(filepath.Join(c.StateDir("a"), "raft"), filepath.Join(c.StateDir("a"), "raft-damaged"))
		if err != nil {
			t.Fatal(err)
		}
	})
	c.Part("PostgreSQL's data of a standby", func(*testing.T) {
		c.KillTree("b")
		c.WipeData("b")
		c.Start("b")
		c.CheckHealthy()
	})
	c.Part("PostgreSQL's data of a standby, while it runs", func(t *testing.T) {
		testenv.Nightly(t) // PostgreSQL checks its lock file only once a minute
		c.WipeData("b")
		c.CheckHealthy()
	})
	c.Part("PostgreSQL's data of the primary: a standby is promoted, and the node is re-cloned", func(t *testing.T) {
		old := c.AwaitConverged().Primary // an earlier part may have caused a failover
		c.Write()
		rows := c.Query(old, "SELECT count(*)::text FROM ledger")[0]
		c.KillTree(old)
		if err := os.Rename(c.DataDir(old), c.DataDir(old)+"-elsewhere"); err != nil {
			t.Fatal(err)
		}
		c.Start(old)
		c.Await("another node is the primary, and all stream", func(s status.Status) error {
			if s.Primary == "" || s.Primary == old || !s.Converged {
				return fmt.Errorf("primary %q, converged %t", s.Primary, s.Converged)
			}
			return nil
		})
		for _, name := range []string{"a", "b", "c"} {
			if got := c.Query(name, "SELECT count(*)::text FROM ledger")[0]; got != rows {
				t.Errorf("node %s has %s rows of %s", name, got, rows)
			}
		}
		c.CheckHealthy()
	})
}

// fingerprint returns a hash of all files below dir, including owners and modes.
func fingerprint(t *testing.T, dir string) string {
	t.Helper()
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		fmt.Fprintln(sum, path, info.Mode(), info.Size(), info.ModTime())
		if d.Type().IsRegular() {
			text, err := os.ReadFile(path)
			sum.Write(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

func TestTopologyForeignDataIsNeverTouched(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithFailover().String())
	c.Start("a", "b", "c")
	c.AwaitFormed()
	removeDataDir := func(t *testing.T, name string) {
		t.Helper()
		if err := os.RemoveAll(c.DataDir(name)); err != nil {
			t.Fatal(err)
		}
	}

	for what, put := range map[string]func(name string){
		"an unrelated directory": func(name string) {
			if err := errors.Join(
				os.MkdirAll(c.DataDir(name), 0o755),
				os.WriteFile(filepath.Join(c.DataDir(name), "thesis.tex"), []byte("the only copy"), 0o644),
			); err != nil {
				t.Fatal(err)
			}
		},
		"another PostgreSQL cluster": c.InitForeign,
	} {
		c.Part(what+" in the place of the first data directory", func(t *testing.T) {
			put("a")
			before := fingerprint(t, c.DataDir("a"))
			c.Until("the plan is blocked", func() bool {
				return slices.ContainsFunc(c.Plan("").Blocked, func(b planner.Blocker) bool {
					return b.Node == "a" && strings.Contains(b.Reason, c.DataDir("a")) ||
						strings.Contains(b.Reason, "data directory")
				})
			})
			if r := c.TryApply("", "--timeout", "20s"); r.Code != 1 {
				t.Errorf("apply: %s", r)
			}
			if after := fingerprint(t, c.DataDir("a")); after != before {
				t.Error("the directory was changed")
			}
			removeDataDir(t, "a")
		})
	}
	c.Part("the cluster converges once the directory is free", func(*testing.T) {
		c.Apply("")
		c.CheckHealthy()
	})
	c.Part("another PostgreSQL cluster in a standby's data directory", func(t *testing.T) {
		c.KillTree("b")
		removeDataDir(t, "b")
		c.InitForeign("b")
		before := fingerprint(t, c.DataDir("b"))
		c.Start("b")
		c.Await("the blocker is reported", cluster.Blocked("node b", "another PostgreSQL cluster", "move that data away"))
		c.Write()
		if after := fingerprint(t, c.DataDir("b")); after != before {
			t.Error("the directory was changed")
		}
		removeDataDir(t, "b")
		c.CheckHealthy()
	})
	c.Part("another PostgreSQL cluster in the primary's data directory", func(t *testing.T) {
		c.KillTree("a")
		away := c.DataDir("a") + "-elsewhere"
		if err := os.Rename(c.DataDir("a"), away); err != nil {
			t.Fatal(err)
		}
		c.InitForeign("a")
		before := fingerprint(t, c.DataDir("a"))
		c.Start("a")
		c.Await("the blocker is reported", cluster.Blocked("node a", "another PostgreSQL cluster"))
		if after := fingerprint(t, c.DataDir("a")); after != before {
			t.Error("the directory was changed")
		}
		removeDataDir(t, "a")
		if err := os.Rename(away, c.DataDir("a")); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
	})
}
