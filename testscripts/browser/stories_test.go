package browser

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	// hostile would load an image from another host and run a script, if the page took it for HTML.
	hostile = `<img src=//example.org/x onerror=alert(1)>`
	// literal is a constant in a statement, which only an admin may see.
	literal = "4111-1111-1111-1111"
	// secret is the value of a sensitive parameter, which no role may see.
	secret = "correct-horse"
)

// browserZone differs from UTC, and not by whole hours.
var browserZone = time.FixedZone("Asia/Kolkata", 5*3600+1800)

// story is a user with a cluster that has load, backups, a history and a waiting commit.
type story struct {
	user
	shop   *shop
	viewer string
}

// TestStoriesInTheBrowser follows what people do with the web interface.
func TestStoriesInTheBrowser(t *testing.T) {
	requireBrowser(t)
	shop := newShop(t)
	shop.BackUp()
	shop.CtlOK("backup", "verify", "latest")
	shop.setSensitive("billing.key", secret)
	shop.change(hostile)
	shop.driftOnce()
	shop.ExecIn("a", shopDatabase, fmt.Sprintf("CREATE TABLE %q AS TABLE products", hostile))
	shop.CtlOK("backup", "point", "before-migration")
	shop.set("work_mem", `"32MB"`)
	shop.setSensitive("billing.key", secret+"-2")
	shop.propose("Raise work_mem " + hostile)

	s := story{newUser(t, shop.Cluster), shop, token(shop.Cluster, "eve", "viewer")}
	s.SetTimeZone(browserZone.String())
	s.part("each role sees its part of every view", s.lookAround)
	s.part("find the statement that became slow", s.findSlowStatement)
	s.part("approve a commit and watch its rollout", s.approveCommit)
	s.part("choose a moment and run the copied commands", s.goBack)
	s.part("lose the primary", s.losePrimary)
	s.checkIsolation(cluster.ABC)
}

// answers has the element that answers the question of each view, and a text that it must have.
var answers = map[string]struct{ selector, text string }{
	"Overview": {"#verdict", "awaiting approval"},
	"Changes":  {"#waiting .added", "32MB"},
	"Backups":  {"#axis", ""},
	"Activity": {"#statements tbody tr", ""},
}

func (s story) lookAround(t *testing.T) {
	held, end := s.shop.blockSession(hostile,
		fmt.Sprintf("UPDATE customers AS %q SET name = '%s' WHERE id = 1", hostile, literal),
		fmt.Sprintf("UPDATE customers SET name = '%s' WHERE id = 1", literal))
	defer end()
	visit := func(view string, forbidden ...string) {
		s.open(view)
		answer := answers[view]
		s.sees(answer.selector, answer.text)
		switch view {
		case "Overview":
			s.sees("#picture", "orders.db.example.org:5432", s.c.Host("a")+":5432")
			s.sees("#chart-commits path.line")
			s.sees("#load .choice [aria-current]", "15 min") // the cluster is younger than that
		case "Changes":
			s.sees("#waiting", "Ann Author", "Raise work_mem "+hostile, "(sensitive)")
			s.sees("#history", hostile)
			s.sees("#drift", "work_mem", "1GB", "reverted")
		case "Backups":
			s.sees("#backup-list", "nightly", "before-migration")
			s.awaitCount("#axis :is(.period, .backup, .verified, .point)", 4)
		case "Activity":
			s.sees("#blocking li", "blocks 1", "UPDATE customers AS", hostile)
			s.sees("#tables", hostile)
		}
		s.awaitCount("#view img", 0)
		for _, text := range forbidden {
			if strings.Contains(s.Eval("document.documentElement.outerHTML"), text) {
				t.Errorf("the view %s contains %q", view, text)
			}
		}
		s.settle()
		isBelowScreen := fmt.Sprintf("document.querySelector(%q).getBoundingClientRect().bottom > innerHeight", answer.selector)
		if s.Eval(isBelowScreen) == "true" {
			t.Errorf("the view %s shows %s only after scrolling", view, answer.selector)
		}
	}

	s.logIn("a", s.viewer)
	for _, view := range views {
		visit(view, secret, literal)
		changesNothing := func(name string) bool {
			return name == "Log out" || name == "Refresh" || strings.HasPrefix(name, "Copy")
		}
		if offered := slices.DeleteFunc(s.buttons(), changesNothing); len(offered) > 0 {
			t.Errorf("the view %s offers a viewer %q", view, offered)
		}
	}

	s.logIn("a", s.shop.admin)
	for _, view := range views {
		visit(view, secret)
		s.review(strings.ToLower(view))
	}
	s.sees("#blocking li", literal)
	// With synchronous replication, ram stops a statement by terminating its session.
	s.act("Terminate session", "blocks 1")
	if err := <-held; err == nil || !strings.Contains(err.Error(), "terminating connection") {
		t.Errorf("the blocking statement ended with %v", err)
	}
	s.sees("#blocking", "No session waits for a lock")
}

func (s story) findSlowStatement(*testing.T) {
	s.logIn("a", s.viewer)
	s.awaitPrimary("a")
	// Each view has its own URL.
	s.Goto("https://" + s.c.Addr("a") + "/activity")
	s.focus("the link to the current statements", control("Right now"))
	s.shop.ExecIn("a", shopDatabase, "DROP INDEX orders_by_customer")
	s.Press("Enter")
	s.sees("#statements tbody tr:first-child", slowStatement, "slower than before")
	s.review("activity-slow-statement")
	s.shop.ExecIn("a", shopDatabase, "CREATE INDEX orders_by_customer ON orders (customer)")
}

func (s story) approveCommit(t *testing.T) {
	// The rollout cannot end while the ramd of a standby is stopped, so the page must show it in progress.
	stopped := cluster.Except(cluster.ABC, "a", s.c.Leader())[0]
	s.logIn("a", s.shop.admin)
	s.open("Changes")
	s.activate("Approve")
	s.sees("dialog", "Raise work_mem", "32MB")
	s.review("dialog-approve")

	s.c.Stop(stopped)
	s.shop.set("work_mem", `"48MB"`)
	newer := s.shop.propose("Raise work_mem further")
	s.confirm()
	s.sees("dialog", "Raise work_mem", "32MB", "ommit "+newer[:10]+" awaits approval")
	if got := s.c.Query("a", "SHOW work_mem"); got[0] != "4MB" {
		t.Fatalf("the approval of an earlier commit has set work_mem to %s", got)
	}
	s.Press("Escape")

	s.sees("#waiting", "Raise work_mem further", newer[:10])
	s.sees("#waiting .removed", "work_mem", "4MB")
	s.sees("#waiting .steps li", "node "+stopped)
	s.act("Approve", "48MB")
	s.sees("#rollout", "In progress", "Revision 3")
	s.sees("#rollout li.done", "node a")
	s.sees("#rollout li:not(.done)", "node "+stopped)
	s.review("changes-rollout")

	s.shop.start(stopped)
	s.sees("#rollout li.done", "node "+stopped)
	s.c.CtlOK("source", "wait", "--commit", newer)
	s.c.CheckShown("work_mem", cluster.Everywhere("48MB"))
	s.sees("main", "No change is waiting")
	s.sees("#history li", "Raise work_mem further", "approved by", "ann", "48MB")
	s.activate("1Create the cluster")
	s.sees("#revision .added", "work_mem", "4MB")
}

func (s story) goBack(t *testing.T) {
	const count = "SELECT count(*) || ' coupons' FROM coupons"
	s.c.Exec("a", "CREATE TABLE coupons AS SELECT generate_series(1, 77)")
	// The page's field has whole seconds.
	moment := time.Now().Truncate(time.Second).Add(time.Second)
	s.c.Until("the moment has passed", func() bool { return time.Now().After(moment) })
	s.c.Exec("a", "DROP TABLE coupons")
	s.c.ArchiveWAL()

	s.logIn("a", s.viewer)
	s.open("Backups")
	s.focus("the time axis", "document.querySelector('[role=slider][aria-label^=Moment]')")
	s.Press("Home")
	s.sees("#commands", "before the oldest backup", "Nearest later moment")
	s.awaitCount("#command-open, #command-restore", 0)

	// The keys for this field depend on the locale.
	s.Eval(fmt.Sprintf(`Object.assign(document.querySelector("input[type=datetime-local]"), {value: %q})
		.dispatchEvent(new Event("change"))`, moment.In(browserZone).Format("2006-01-02T15:04:05")))
	s.sees("#command-open", moment.UTC().Format(time.RFC3339))
	s.review("backups-moment")

	s.activate("Copy the command to open")
	s.sees("#commands", "Copied")
	if out := s.runOn("b", s.Clipboard()+` -- psql -XAtc "`+count+`"`); !strings.Contains(out, "77 coupons") {
		t.Errorf("the opened backup lacks the dropped table:\n%s", out)
	}

	s.activate("Copy the command to restore")
	s.sees("[aria-label='Copy the command to restore']", "Copied")
	before := s.c.AwaitConverged()
	s.runOn("b", s.Clipboard()+" --auto-approve")
	s.c.CheckRestored(before)
	if got := s.c.Query(s.c.Primary(), count); got[0] != "77 coupons" {
		t.Errorf("the restored cluster has %s", got)
	}
}

// runOn runs a command line in a shell on the host of a node, and returns its output.
func (s story) runOn(node, line string) string {
	s.t.Helper()
	programs, err := cluster.Programs()
	if err != nil {
		s.t.Fatal(err)
	}
	cmd := exec.Command("sh", "-c", line)
	// All nodes of a test share one machine, so the environment selects the ramd.
	cmd.Env = append(s.c.CtlEnv(), "PATH="+programs+":"+os.Getenv("PATH"), "RAMD_DATA_DIR="+s.c.StateDir(node))
	cmd.Dir = "/"
	result := s.c.Run(node, cmd)
	if result.Code != 0 {
		s.t.Fatalf("%s: %s", line, result)
	}
	return result.Stdout
}

// losePrimary also loses the node that served the page, then the quorum, and then the last node.
func (s story) losePrimary(*testing.T) {
	old := s.c.AwaitConverged().Primary
	s.logIn(old, s.shop.admin)
	s.awaitPrimary(old)
	s.c.KillTree(old)
	s.sees("#connection", "is not responding")
	primary := s.c.AwaitNewPrimary(old)
	s.awaitPrimary(primary)
	s.sees("#verdict", "failover from node "+old, "2 of 3 nodes are healthy")
	s.sees("#conditions li", "node "+old, "node_unreachable")
	s.sees("#notes", "Node "+primary+" accepts writes", "No synchronous commit was lost")
	s.sees("#load", "No data from node "+old+": its ramd is unreachable")
	s.sees("#chart-commits .mark.failover")
	s.review("overview-failover")

	s.shop.start(old)
	s.Await("the page returns to its own node", "document.querySelector('#connection').hidden")
	s.c.AwaitConverged()
	s.awaitCount(".node.healthy", 3)

	s.c.KillTree(cluster.Except(cluster.ABC, old)...)
	s.sees("#connection", "no contact with a Raft quorum")
	s.sees("#verdict", "NO QUORUM")
	s.review("overview-no-quorum")
	s.open("Backups")
	s.sees("#restorable", "Not available at the moment")
	s.open("Changes")
	s.sees("main", "it is unknown whether a change is waiting", "Create the cluster")

	s.c.KillTree(old)
	s.sees("#connection", "This page shows the state at")
	s.sees("#history", "Old data from")
	s.review("changes-no-connection")
}
