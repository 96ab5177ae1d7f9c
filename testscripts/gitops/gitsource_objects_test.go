package gitops

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestObjectsFromGit(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	g := &cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: gittest.New(t), Spec: cluster.Spec{Nodes: []string{"a"}}}
	g.Source = fmt.Sprintf("url = %q\ninterval = \"1h\"\n", g.Repo.URL())
	const app, orders = "role \"app\" {}\n", "database \"orders\" {}\n"
	g.Blocks = app + orders
	first := g.Commit("create the cluster")
	g.SetFlags("a", "--git-url", g.Repo.URL(), "--git-path", cluster.GitSpecDir)
	g.Start("a")
	g.AwaitFormed()
	g.AwaitCommit(first)
	g.ExecIn("a", "orders", "CREATE TABLE public.precious ()")
	// push commits the blocks, and approves the commit if necessary.
	push := func(subject, blocks string) string {
		g.Blocks = blocks
		commit := g.Commit(subject)
		g.Ctl("source", "sync")
		g.ApproveIfHeld(commit, cluster.Timeout)
		return commit
	}
	// planRejects repeats the plan, because the checks of a busy host can time out.
	planRejects := func(reason string) {
		g.WriteWorkTree()
		g.Until("the plan is rejected with "+reason, func() bool {
			r := g.Ctl("plan", filepath.Join(g.Repo.Dir, cluster.GitSpecDir))
			return r.Code == 1 && strings.Contains(r.Stdout, reason)
		})
	}

	g.Part("the revert of a rename is rejected, and its remedy works", func(*testing.T) {
		g.Exec("a", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'orders'")
		g.AwaitCommit(push("rename", app+`database "shop" { renamed_from = "orders" }`+"\n"))
		g.Repo.Git("revert", "--no-edit", "HEAD")
		g.SyncTo(gitsync.Failed, `add renamed_from = "shop"`)
		g.AwaitCommit(push("undo the rename", app+`database "orders" { renamed_from = "shop" }`+"\n"))
		g.ExecIn("a", "orders", "TABLE public.precious")
	})
	g.Part("an unknown time zone fails the commit", func(t *testing.T) {
		bad := push("set a time zone", `role "app" { parameters = { timezone = "Europe/Berln" } }`+"\n"+orders)
		g.AwaitSource(gitsync.Failed, "Europe/Berln")
		g.CtlFails([]string{"Europe/Berln"}, "source", "wait", "--commit", bad)
		g.AwaitCommit(push("revert", app+orders))
	})
	g.Part("a plan rejects an unknown time zone for a role or for the server", func(t *testing.T) {
		const zone = `timezone = "Europe/Berln"`
		blocks := g.Blocks
		g.Blocks = `role "app" { parameters = { ` + zone + " } }\n" + orders
		planRejects("Europe/Berln")
		g.Blocks, g.Spec.Parameters = blocks, zone+"\n"
		planRejects("Europe/Berln")
		g.Spec.Parameters = ""
	})
	g.Part("a statement that cannot succeed fails the commit and its successors", func(*testing.T) {
		const published = "database \"orders\" {\npublication \"p\" { tables = [\"public.scratch\"] }\n}\n"
		g.ExecIn("a", "orders", "CREATE UNLOGGED TABLE public.scratch ()")
		for _, blocks := range []string{app + published, `role "app" { login = true }` + "\n" + published} {
			bad := push("publish an unlogged table", blocks)
			g.AwaitSource(gitsync.Failed, bad[:10])
			g.CtlFails([]string{"ALTER PUBLICATION"}, "source", "wait", "--commit", bad)
		}
		g.ExecIn("a", "orders", "ALTER TABLE public.scratch SET LOGGED")
		g.AwaitSource(gitsync.Synced, "")
	})
	g.Part("a mistyped branch is rejected", func(t *testing.T) {
		source := g.Source
		g.Source += "branch = \"mian\"\n"
		bad := push("follow another branch", g.Blocks)
		g.AwaitSource(gitsync.Failed, "the new source was not found: branch mian")
		g.CtlFails([]string{"branch mian"}, "source", "wait", "--commit", bad)
		planRejects("was not found: branch mian")
		g.Source = source
		g.AwaitCommit(push("revert", g.Blocks))
	})
	g.Part("drift is compared on request, and reverted at the spec's interval", func(t *testing.T) {
		g.CtlOK("pause")
		g.Exec("a", "ALTER ROLE app SUPERUSER")
		g.Until("ramctrl spec drift compares the roles", func() bool {
			r := g.Ctl("drift")
			if r.Code != 0 || strings.Contains(r.Stderr, "no primary is running") { // a probe has timed out
				return false
			}
			cluster.CheckContains(t, r.Stdout, `ALTER ROLE "app" NOSUPERUSER`)
			return true
		})
		g.CtlOK("resume")
		g.AwaitCommit(push("check for drift more often", g.Blocks+`drift { interval = "1s" }`+"\n"))
		reverted := func() bool {
			return len(g.Query("a", "SELECT rolname::text FROM pg_roles WHERE rolname = 'app' AND rolsuper")) == 0
		}
		g.Until("the first change is reverted", reverted) // concurrent updates of a role fail
		g.Exec("a", "ALTER ROLE app SUPERUSER")
		g.Until("the second change is reverted", reverted)
	})
}
