package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

// GitSpecDir is the directory of the spec in the repository of a GitCluster.
const GitSpecDir = "clusters/orders"

// GitCluster is a cluster that fetches its spec from a Git repository.
type GitCluster struct {
	*Cluster
	Repo *gittest.Repo
	Spec Spec
	// Source contains the attributes of the source block other than its path. Blocks contains the blocks after the
	// source block.
	Source, Blocks string
}

// WriteWorkTree writes the current spec to the work tree.
func (g *GitCluster) WriteWorkTree() {
	s := g.Spec
	s.Cluster += fmt.Sprintf("source \"git\" {\npath = %q\n%s\n}\n%s", GitSpecDir, g.Source, g.Blocks)
	g.Repo.Write(GitSpecDir+"/cluster.hcl", g.Text(s.String()))
}

// Commit commits the current spec and the other changes of the work tree, and returns the commit's hash. The arguments
// are passed to git commit.
func (g *GitCluster) Commit(subject string, args ...string) string {
	g.WriteWorkTree()
	return g.Repo.Commit(subject, args...)
}

// StartFromGit starts ramd on the nodes a, b and c without a spec file, and waits until they have formed a cluster.
func (g *GitCluster) StartFromGit(url string, flags ...string) {
	for _, node := range ABC {
		g.SetFlags(node, append([]string{"--git-url", url, "--git-path", GitSpecDir}, flags...)...)
	}
	g.Start(ABC...)
	g.AwaitFormed()
}

// Sync fetches, and waits until a commit is applied on all nodes.
func (g *GitCluster) Sync(commit string) {
	g.T().Helper()
	g.CtlOK("source", "sync")
	g.AwaitCommit(commit)
}

// Approve fetches, checks that a commit awaits approval for a reason that contains the given text, and approves it.
func (g *GitCluster) Approve(commit, reason string) {
	g.T().Helper()
	g.SyncTo(gitsync.AwaitingApproval, reason)
	g.CtlOK("source", "approve", commit, "--auto-approve")
}

// SyncApproved is like Approve, and then waits until the commit is applied on all nodes.
func (g *GitCluster) SyncApproved(commit, reason string) {
	g.T().Helper()
	g.Approve(commit, reason)
	g.AwaitCommit(commit)
}

// ApproveIfHeld approves a commit whenever it awaits approval, which may depend on the sessions that the nodes have
// seen. It returns when the commit is accepted or has failed, or after the time limit.
func (c *Cluster) ApproveIfHeld(commit string, limit time.Duration) {
	for deadline := time.Now().Add(limit); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		s, ok := c.Status()
		if !ok || s.Source == nil || s.Source.Head != commit {
			continue
		}
		if s.Source.Commit == commit || s.Source.State == gitsync.Failed {
			return
		}
		if s.Source.State == gitsync.AwaitingApproval {
			c.CtlFor(limit, "source", "approve", commit, "--auto-approve") // a failure is retried
		}
	}
}

// AwaitCommit waits until a commit is applied on all nodes.
func (g *GitCluster) AwaitCommit(commit string) {
	g.T().Helper()
	g.CtlOK("source", "wait", "--commit", commit, "--timeout", Timeout.String())
}

// AwaitSource waits until the Git source has the state want, with a reason that contains the given text.
func (g *GitCluster) AwaitSource(want gitsync.State, reason string) status.Status {
	g.T().Helper()
	return g.Await(fmt.Sprintf("the source is %s (%s)", want, reason), func(s status.Status) error {
		if s.Source == nil || s.Source.State != want || !strings.Contains(s.Source.Reason, reason) {
			return fmt.Errorf("the source is %+v", s.Source)
		}
		return nil
	})
}

// SyncTo fetches, and checks that the Git source then has the given state and that the cluster's revision is unchanged.
func (g *GitCluster) SyncTo(want gitsync.State, reason string) {
	g.T().Helper()
	before, _ := g.Status()
	result := g.Ctl("source", "sync")
	fails := want == gitsync.Failed || want == gitsync.Unreachable
	if (result.Code == 1) != fails || !strings.Contains(result.Stdout, reason) {
		g.T().Errorf("source sync should report %s (%s): %s", want, reason, result)
	}
	if after := g.AwaitSource(want, reason); after.Revision != before.Revision {
		g.T().Errorf("the revision has changed from %d to %d", before.Revision, after.Revision)
	}
}
