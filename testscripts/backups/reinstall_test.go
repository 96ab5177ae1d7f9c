package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestAReinstallationDoesNotBeginEmpty(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	lost := cluster.New(t, cluster.OneNode.String())
	s := cluster.OneNode.WithBackups(cluster.EncryptedRepository(url, newKey(t, lost)))
	lost.SetSpec(s.String())
	lost.Start("a")
	lost.Apply("")
	mark(t, lost, "a", "survivor")
	lost.BackUp()
	lost.ArchiveWAL()
	lost.KillTree("a")

	c := cluster.New(t, s.String())
	c.Start("a")
	c.AwaitUnmanaged()
	rejected := func(s cluster.Spec, reason string) string {
		t.Helper()
		r := c.TryApply(s.String())
		if _, err := os.Stat(c.DataDir("a")); r.Code != 1 || err == nil {
			t.Fatalf("the cluster was initialized: %s", r)
		}
		cluster.CheckContains(t, r.Stdout, "Rejected", reason)
		return r.Stdout
	}
	const hasBackups = "has the backups of an earlier cluster"
	block := regexp.MustCompile(`(?s)bootstrap \{.*?\}\s+\}\n`).FindString(rejected(s, hasBackups))
	rejected(cluster.OneNode.WithBackups(cluster.EncryptedRepository(url, newKey(t, c))), hasBackups)
	rejected(cluster.OneNode.WithBackups(cluster.RepositoryAt(url)), hasBackups)

	c.Part("the plan warns if the repository may not be mounted", func(t *testing.T) {
		_, mountPoint := cluster.EmptyRepository(t)
		for _, bootstrap := range []string{"", "bootstrap {\nrestore {\nrepository = \"main\"\nif_exists = true\n}\n}\n"} {
			unmounted := cluster.OneNode.WithBackups(cluster.RepositoryAt(mountPoint))
			unmounted.Cluster += bootstrap
			plan := strings.Join(strings.Fields(c.Ctl("plan", c.ApplyFile(unmounted.String())).Stdout), " ")
			cluster.CheckContains(t, plan, "found no existing repository", "creates an empty database")
		}
	})

	release := cluster.HangRepository(t, dir)
	defer release()
	rejected(s, "repository")
	release()

	claimed, claimedURL := cluster.EmptyRepository(t)
	cluster.WriteFile(t, filepath.Join(claimed, "ram.json"), ownerOf(t, dir))
	rejected(cluster.OneNode.WithBackups(cluster.RepositoryAt(claimedURL)), "has no backup to restore")

	partial, partialURL := cluster.EmptyRepository(t)
	if err := os.CopyFS(filepath.Join(partial, "backups"), os.DirFS(filepath.Join(dir, "backups"))); err != nil {
		t.Fatal(err)
	}
	const incomplete = "has backups or WAL but no ram.json"
	rejected(cluster.OneNode.WithBackups(cluster.RepositoryAt(partialURL)), incomplete)
	t.Run("if_exists does not take an incomplete copy for an empty repository", func(t *testing.T) {
		reader := cluster.OneNode
		reader.Cluster += cluster.RepositoryAt(partialURL) +
			"bootstrap {\nrestore {\nrepository = \"main\"\nif_exists = true\n}\n}\n"
		c := cluster.New(t, reader.String())
		c.Start("a")
		c.AwaitUnmanaged()
		c.Apply("", "--detach")
		c.Await("the restore is blocked", cluster.Blocked(incomplete))
		if _, err := os.Stat(c.DataDir("a")); err == nil {
			t.Error("the cluster was initialized")
		}
	})

	c.Part("a repository that is only read may belong to another cluster", func(*testing.T) {
		reader := cluster.OneNode
		reader.Cluster += cluster.RepositoryAt(url)
		c.Apply(reader.String())
	})
	t.Run("from Git, the printed block restores the data", func(t *testing.T) {
		g := &cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: gittest.New(t), Spec: s}
		remote := "file://" + g.Repo.Dir
		g.Source = fmt.Sprintf("url = %q", remote)
		g.Commit("install the cluster")
		g.SetFlags("a", "--git-url", remote, "--git-path", cluster.GitSpecDir)
		g.Start("a")
		g.AwaitFormed()
		g.AwaitSource(gitsync.Failed, hasBackups)
		g.Blocks = block
		cluster.CheckContains(t, g.CtlOK("source", "status"), block)
		g.Sync(g.Commit("restore the data"))
		g.CheckValue("SELECT name FROM marks", "survivor")
	})
}
