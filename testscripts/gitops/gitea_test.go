package gitops

import (
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// giteaScenario is the cluster of TestGitea. Its polling interval is an hour, so only Gitea's webhook starts a fetch.
type giteaScenario struct {
	*cluster.GitCluster
	gitea *gitea
	// common contains the attributes of the source block that do not depend on the transport.
	common string
}

func TestGitea(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	repo := gittest.New(t)
	server := startGitea(t, repo)
	secret := filepath.Join(t.TempDir(), "webhook.secret")
	server.must(os.WriteFile(secret, []byte(webhookSecret+"\n"), 0o600))
	s := cluster.Spec{Nodes: cluster.ABC, Parameters: `work_mem = "5MB"`}
	s.Cluster = fmt.Sprintf("notify \"gitea\" {\nformat = \"gitea\"\nurl = %q\ntoken_file = %q\n}\n",
		server.httpURL+"/api/v1"+giteaRepo, server.token)
	g := giteaScenario{
		&cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: repo, Spec: s}, server,
		fmt.Sprintf("branch = \"main\"\ninterval = \"1h\"\nwebhook_secret_file = %q\n", secret),
	}
	g.Source = server.sshSource() + g.common

	g.Part("empty hosts fetch over SSH with a deploy key", func(t *testing.T) {
		first := g.push("create the cluster")
		g.StartFromGit(server.sshURL, server.sshFlags()...)
		g.AwaitCommit(first)
		g.awaitCommitStatus(first, "success")
		cluster.CheckContains(t, g.CtlOK("notify", "test"), "200")
	})
	g.Part("a push is applied after the webhook", g.webhook)
	g.Part("an invalid commit gets a failure status", g.invalid)
	g.Part("a merged pull request is pending until it is approved", g.pullRequest)
	g.Part("a commit switches to HTTPS with an access token", g.https)
}

// push commits the current spec, pushes it to the branch main, and returns the ID of the commit.
func (g giteaScenario) push(subject string) string {
	commit := g.Commit(subject)
	g.Repo.Git("push", "--quiet", "origin", "main")
	return commit
}

// awaitCommitStatus waits until Gitea shows a state for a commit, and returns the description.
func (g giteaScenario) awaitCommitStatus(commit, want string) string {
	g.T().Helper()
	var combined struct {
		Statuses []struct{ Context, Status, Description string }
	}
	g.Until("Gitea shows the status "+want, func() bool {
		g.gitea.call("GET", giteaRepo+"/commits/"+commit+"/status", nil, &combined)
		s := combined.Statuses
		return len(s) == 1 && s[0].Context == "ram/"+cluster.Name && s[0].Status == want
	})
	return combined.Statuses[0].Description
}

func (g giteaScenario) webhook(*testing.T) {
	follower := cluster.ABC[(slices.Index(cluster.ABC, g.Leader())+1)%len(cluster.ABC)]
	g.gitea.copyFile(filepath.Join(g.StateDir(follower), "ca.crt"), "ca.crt")
	g.gitea.call("POST", giteaRepo+"/hooks", object{
		"type": "gitea", "active": true, "events": []string{"push"},
		"config": object{
			"url": "https://" + g.Addr(follower) + "/api/v1/source/webhook", "content_type": "json",
			"secret": webhookSecret,
		},
	}, nil)
	g.Spec.Parameters = `work_mem = "6MB"`
	commit := g.push("raise work_mem")
	g.AwaitCommit(commit)
	g.CheckShown("work_mem", cluster.Everywhere("6MB"))
	g.awaitCommitStatus(commit, "success")
}

func (g giteaScenario) invalid(t *testing.T) {
	g.Blocks = "nonsense {}\n"
	bad := g.push("add an unknown block")
	cluster.CheckContains(t, g.awaitCommitStatus(bad, "failure"), cluster.GitSpecDir+"/cluster.hcl")
	g.Blocks = "slot \"cdc\" {}\n"
	good := g.push("add a slot instead")
	g.ApproveIfHeld(good, cluster.Timeout)
	g.AwaitCommit(good)
	g.awaitCommitStatus(good, "success")
	g.awaitCommitStatus(bad, "failure")
}

func (g giteaScenario) pullRequest(t *testing.T) {
	g.Blocks = ""
	g.Commit("drop the slot")
	g.Repo.Git("push", "--quiet", "origin", "main:drop-slot")
	testenv.Await(t, func() error { // Gitea registers the branch in the background
		return g.gitea.try("POST", giteaRepo+"/pulls",
			object{"title": "Drop the slot", "head": "drop-slot", "base": "main"}, nil)
	})
	testenv.Await(t, func() error { // Gitea also checks for conflicts in the background
		return g.gitea.try("POST", giteaRepo+"/pulls/1/merge", object{"Do": "merge"}, nil)
	})
	g.Repo.Git("pull", "--quiet", "--ff-only", "origin", "main")
	merge := g.Repo.Git("rev-parse", "HEAD")
	g.AwaitSource(gitsync.AwaitingApproval, "destroys replication slot cdc")
	cluster.CheckContains(t, g.awaitCommitStatus(merge, "pending"), "approv")
	g.CtlOK("source", "approve", merge, "--auto-approve")
	g.AwaitCommit(merge)
	g.awaitCommitStatus(merge, "success")
	cluster.CheckContains(t, g.CtlOK("history"), "Drop the slot")
}

func (g giteaScenario) https(*testing.T) {
	backend, _ := url.Parse(g.gitea.httpURL)
	front := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(backend))
	g.gitea.t.Cleanup(front.Close)
	ca := filepath.Join(g.gitea.t.TempDir(), "ca.pem")
	g.gitea.must(os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}), 0o600))
	g.Source = fmt.Sprintf("url = %q\ntoken_file = %q\nca_file = %q\n", front.URL+"/ops/databases.git", g.gitea.token,
		ca) + g.common
	moved := g.push("fetch over HTTPS")
	g.AwaitSource(gitsync.AwaitingApproval, "changes source.url")
	g.CtlOK("source", "approve", moved, "--auto-approve")
	g.AwaitCommit(moved)

	g.gitea.must(os.Remove(g.gitea.deployKey))
	g.Spec.Parameters = `work_mem = "7MB"`
	g.AwaitCommit(g.push("raise work_mem again"))
	g.CheckShown("work_mem", cluster.Everywhere("7MB"))
}
