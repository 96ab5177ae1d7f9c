package browser

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestLivePage uses an operator's buttons on a new cluster, which has no Git source and no pg_stat_statements.
func TestLivePage(t *testing.T) {
	requireBrowser(t)
	_, repository := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(repository)))
	u := newUser(t, c)

	u.logIn("a", "wrong")
	u.sees("#login-error", "invalid token")
	u.review("login")

	u.logIn("a", token(c, "ann", "operator"))
	u.awaitPrimary("a")
	u.awaitCount("#picture path.streams", 2)
	u.Await("each node shows its connections and a disk", "document.querySelectorAll('.node meter').length >= 6")

	u.open("Changes")
	u.sees("main", "No change is waiting", "follows no Git repository")
	u.sees("#revision .added", "version")
	u.review("changes-without-git")
	u.open("Activity")
	u.sees("#statements", "has not loaded pg_stat_statements", `extension "pg_stat_statements" {}`)
	u.review("activity-without-statements")

	u.open("Backups")
	u.act("Back up", "Back up nightly on")
	u.sees("#backup-list tbody tr", "nightly")

	u.open("Overview")
	u.act("Restart c", "Restart PostgreSQL on c of cluster")
	u.sees("#events", "done: restart PostgreSQL on node c")
	c.AwaitConverged()

	u.act("Pause", "it starts no steps, corrects no drift")
	u.sees("#verdict", "paused")
	u.act("Resume", "Resume the cluster?")
	u.sees("#verdict", "converged")

	u.act("Switch over to b", "Make node b the primary instead of a?")
	u.awaitPrimary("b")
	u.sees("#events", "node b is the primary of term 2")
	c.AwaitConverged()
	u.activate("Switch over to a")
	u.sees("dialog", "Make node a the primary instead of b?")
	u.review("dialog-switchover")
	u.Press("Escape")
	u.awaitCount("dialog[open]", 0)
	u.checkIsolation(cluster.ABC)
}

// TestLivePageOfTwoSites views a cluster with zones, a relay and a delayed standby.
func TestLivePageOfTwoSites(t *testing.T) {
	requireBrowser(t)
	spec := cluster.Spec{Nodes: []string{"a", "b", "c", "d", "e"}, Node: map[string]string{}}
	for i, site := range []string{"east", "east", "west", "west", "west"} {
		spec.Node[spec.Nodes[i]] = fmt.Sprintf("site = %q\nzone = \"%[1]s-%d\"\n", site, i%2+1)
	}
	spec.Node["e"] += `delay = "1h"`
	c := cluster.New(t, spec.String())
	c.Start(spec.Nodes...)
	c.Apply("")

	u := newUser(t, c)
	u.logIn("a", token(c, "ann", "operator"))
	u.Await("the passive site is below its relay",
		"document.querySelectorAll('#picture .row')[2]?.textContent.includes('west (passive)') ?? false")
	u.Await("a switchover is offered only within the active site",
		`document.querySelectorAll('button[aria-label^="Switch over"]').length == 1`)
	u.review("sites")
	u.open("Backups")
	u.sees("main", "This cluster has no backups")
}
