package testscripts

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/gitsync"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

func TestObjectsFromGit(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	g := &gitCluster{Cluster: cluster.New(t, ""), repo: gittest.New(t), spec: cluster.Spec{Nodes: []string{"a"}}}
	g.source = fmt.Sprintf("url = %q\ninterval = \"1h\"\n", g.repo.URL())
	const app, orders = "role \"app\" {}\n", "database \"orders\" {}\n"
	g.blocks = app + orders
	first := g.commit("create the cluster")
	g.SetFlags("a", "--git-url", g.repo.URL(), "--git-path", gitSpecDir)
	g.Start("a")
	g.AwaitFormed()
	g.wait(first)
	execIn(t, g.Cluster, "a", "orders", "CREATE TABLE public.precious ()")
	// push is like sync, for a commit whose plan may lack the checks of a busy host.
	push := func(subject, blocks string) string {
		g.blocks = blocks
		commit := g.commit(subject)
		g.Ctl("source", "sync")
		return commit
	}
	// planRejects repeats the plan, because the checks of a busy host can time out.
	planRejects := func(reason string) {
		g.write()
		g.Until("the plan is rejected with "+reason, func() bool {
			r := g.Ctl("plan", filepath.Join(g.repo.Dir, gitSpecDir))
			return r.Code == 1 && strings.Contains(r.Stdout, reason)
		})
	}

	g.Part("the revert of a rename is rejected, and its remedy works", func(t *testing.T) {
		g.Exec("a", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'orders'")
		g.wait(push("rename", app+`database "shop" { renamed_from = "orders" }`+"\n"))
		g.repo.Git("revert", "--no-edit", "HEAD")
		g.syncTo(gitsync.Failed, `add renamed_from = "shop"`)
		g.wait(push("undo the rename", app+`database "orders" { renamed_from = "shop" }`+"\n"))
		execIn(t, g.Cluster, "a", "orders", "TABLE public.precious")
	})
	g.Part("an unknown time zone fails the commit", func(t *testing.T) {
		bad := push("set a time zone", `role "app" { parameters = { timezone = "Europe/Berln" } }`+"\n"+orders)
		g.awaitSource(gitsync.Failed, "Europe/Berln")
		g.CtlFails([]string{"Europe/Berln"}, "wait", "--commit", bad)
		g.wait(push("revert", app+orders))
	})
	g.Part("a plan rejects an unknown time zone for a role or for the server", func(t *testing.T) {
		const zone = `timezone = "Europe/Berln"`
		blocks := g.blocks
		g.blocks = `role "app" { parameters = { ` + zone + " } }\n" + orders
		planRejects("Europe/Berln")
		g.blocks, g.spec.Parameters = blocks, zone+"\n"
		planRejects("Europe/Berln")
		g.spec.Parameters = ""
	})
	g.Part("a statement that cannot succeed fails the commit and its successors", func(t *testing.T) {
		const published = "database \"orders\" {\npublication \"p\" { tables = [\"public.scratch\"] }\n}\n"
		execIn(t, g.Cluster, "a", "orders", "CREATE UNLOGGED TABLE public.scratch ()")
		for _, blocks := range []string{app + published, `role "app" { login = true }` + "\n" + published} {
			bad := push("publish an unlogged table", blocks)
			g.awaitSource(gitsync.Failed, bad[:10])
			g.CtlFails([]string{"ALTER PUBLICATION"}, "wait", "--commit", bad)
		}
		execIn(t, g.Cluster, "a", "orders", "ALTER TABLE public.scratch SET LOGGED")
		g.awaitSource(gitsync.Synced, "")
	})
	g.Part("a mistyped branch is rejected", func(t *testing.T) {
		source := g.source
		g.source += "branch = \"mian\"\n"
		bad := push("follow another branch", g.blocks)
		g.awaitSource(gitsync.Failed, "the new source was not found: branch mian")
		g.CtlFails([]string{"branch mian"}, "wait", "--commit", bad)
		planRejects("was not found: branch mian")
		g.source = source
		g.wait(push("revert", g.blocks))
	})
	g.Part("drift is compared on request, and reverted at the spec's interval", func(t *testing.T) {
		g.CtlOK("pause")
		g.Exec("a", "ALTER ROLE app SUPERUSER")
		checkContains(t, g.CtlOK("drift"), `ALTER ROLE "app" NOSUPERUSER`)
		g.CtlOK("resume")
		g.wait(push("check for drift more often", g.blocks+`drift { interval = "1s" }`+"\n"))
		g.Exec("a", "ALTER ROLE app SUPERUSER")
		g.Until("the drift is reverted", func() bool {
			return len(g.Query("a", "SELECT rolname::text FROM pg_roles WHERE rolname = 'app' AND rolsuper")) == 0
		})
	})
}
