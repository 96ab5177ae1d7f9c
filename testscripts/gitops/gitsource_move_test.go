package gitops

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestHostsMoveWithAGitSource(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	repo := gittest.New(t)
	forge := newFakeForge(t, repo)
	g := &cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: repo, Spec: cluster.ThreeNodes}
	g.Source = fmt.Sprintf("url = %q\nbranch = \"main\"\ninterval = \"5s\"\ntoken_file = %q\nca_file = %q\n",
		forge.url(), forge.token, forge.ca)
	first := g.Commit("create the cluster")
	g.StartFromGit(forge.url(), "--git-branch", "main", "--git-token-file", forge.token, "--git-ca-file", forge.ca)
	g.AwaitCommit(first)
	g.CheckHealthy()

	// move gives stopped nodes new addresses, commits them, and starts the nodes. A loopback address cannot be taken
	// from a host, so the ports of the old one are occupied instead.
	parent := t
	move := func(t *testing.T, nodes ...string) (commit string) {
		for _, node := range nodes {
			for _, address := range []string{g.Addr(node), g.Host(node) + ":5432"} {
				l, err := net.Listen("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				parent.Cleanup(func() { l.Close() })
			}
			g.MoveHost(node)
		}
		commit = g.Commit("move hosts")
		g.Start(nodes...)
		for _, node := range nodes {
			g.Until("ramd of node "+node+" listens on its new address", func() bool {
				if !slices.Contains(g.Running(), node) {
					t.Fatalf("ramd has exited:\n%s", cluster.Tail(g.LogFile(node), 3))
				}
				return g.Get(node, "/info", nil) == nil
			})
		}
		g.ApproveIfHeld(commit, cluster.Timeout) // clients may use the previous addresses
		return commit
	}
	g.Part("one host moves", func(t *testing.T) {
		g.StopPostgres("c")
		g.AwaitCommit(move(t, "c"))
		g.CheckHealthy()
	})
	g.Part("all hosts move", func(t *testing.T) {
		for _, node := range []string{"c", "b", "a"} {
			g.StopPostgres(node)
		}
		g.AwaitCommit(move(t, cluster.ABC...))
		g.CheckHealthy()
	})
	g.Part("the only node that can be elected finds the one that has moved", func(t *testing.T) {
		g.StopPostgres("b")
		g.Spec.Parameters = `work_mem = "9MB"` // b misses these log entries
		g.Commit("change a parameter")
		g.Until("the commit is accepted", func() bool { return g.Query("a", "SHOW work_mem")[0] == "9MB" })
		g.StopPostgres("c")
		commit := move(t, "b")
		g.Until("a and b have applied the new address", func() bool {
			s, ok := g.Status()
			return ok && cluster.NodeStatus(s, "b").Host == g.Host("b")
		})
		g.Start("c")
		g.AwaitCommit(commit)
		g.CheckHealthy()
	})
}
