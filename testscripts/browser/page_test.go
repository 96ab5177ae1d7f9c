package browser

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

// TestLivePage views ramd's web page of a real cluster during a switchover and a failover, including the loss of the
// node that served the page. It runs if RAM_BROWSER names a directory, and saves screenshots there.
func TestLivePage(t *testing.T) {
	program, screenshotDir := requireBrowser(t)
	spec := cluster.Spec{Nodes: []string{"a", "b", "c"}, AutoFailover: true, Cluster: fmt.Sprintf(
		"repository \"main\" {\n  url = \"file://%s\"\n}\narchive {\n  repository = \"main\"\n}\n"+
			"backup \"nightly\" {\n  repository = \"main\"\n  schedule = \"0 3 * * *\"\n}\n", t.TempDir(),
	)}.String()
	c := cluster.New(t, strings.Replace(spec, cluster.Name, "orders", 1)) // the guide uses one of the screenshots
	c.Start("a", "b", "c")
	c.Apply("")
	c.CheckHealthy()
	page := Open(t, program)
	s := pageUser{t, c, page, screenshotDir}

	page.Use(Screen{Width: 1280, Height: 900})
	page.Goto("https://" + c.Addr("a") + "/")
	s.logIn("wrong")
	page.Await("a wrong token is rejected", "document.querySelector('#login-error').textContent.includes('invalid token')")

	s.logIn(s.token("eve", "viewer"))
	s.awaitPrimary("a")
	page.Await("the standbys stream", "document.querySelectorAll('#picture path.streams').length == 2")
	if got := page.Eval("document.querySelectorAll('header button, #picture button').length"); got != "0" {
		t.Errorf("a viewer is offered %s buttons", got)
	}
	page.Eval("document.querySelector('#logout').click()")

	s.logIn(s.token("ann", "operator"))
	s.awaitPrimary("a")
	page.Await("each node shows its connections and a disk", "document.querySelectorAll('.node meter').length >= 6")
	page.Await("both graphs have a line", `document.querySelectorAll('.graph path[d*="L"]').length == 2`)
	s.save("desktop", Screen{Width: 1280, Height: 900})
	s.save("dark", Screen{Width: 1280, Height: 900, Dark: true})
	s.save("phone", Screen{Width: 390, Height: 844, Phone: true})

	s.act("Back up", "Back up nightly on")
	page.Await("the backup is listed", "document.querySelector('#backups').textContent.includes('nightly, ')")

	s.act("Restart c", "Restart PostgreSQL on c of cluster")
	page.Await("the restart is shown as an event",
		"document.querySelector('#events').textContent.includes('done: restart PostgreSQL on node c')")
	c.AwaitConverged()

	s.act("Pause", "it starts no steps, corrects no drift")
	page.Await("the page shows that the cluster is paused",
		"document.querySelector('#verdict').textContent.includes('paused')")
	s.act("Resume", "Resume the cluster?")
	page.Await("the cluster is not paused", "!document.querySelector('#verdict').textContent.includes('paused')")

	s.act("Switch over to b", "Make node b the primary instead of a?")
	s.awaitPrimary("b")
	page.Await("the event is shown",
		"document.querySelector('#events').textContent.includes('node b is the primary of term 2')")
	c.AwaitConverged()

	s.act("Switch over to a", "Make node a the primary instead of b?")
	s.awaitPrimary("a")
	c.AwaitConverged()
	if errs := page.Errors(); len(errs) > 0 {
		t.Errorf("the browser reports errors:\n%s", strings.Join(errs, "\n"))
	}

	c.KillTree("a")
	page.Await("the page shows that its node is lost",
		"document.querySelector('#connection').textContent.includes('is not responding')")
	s.save("lost", Screen{Width: 1280, Height: 900})
	page.Await("a standby is the primary",
		"['b', 'c'].includes(document.querySelector('.node.primary.healthy h2')?.textContent)")
	page.Await("the lost node is a condition",
		"document.querySelector('#conditions').textContent.includes('node_unreachable, since')")
	s.save("failover", Screen{Width: 1280, Height: 900})
	c.Start("a")
	page.Await("the page returns to its own node", "document.querySelector('#connection').hidden")
	c.AwaitConverged()
	page.Await("three nodes are healthy", "document.querySelectorAll('.node.healthy').length == 3")
}

// requireBrowser returns the path of Chromium and the directory for screenshots, or ends the test.
func requireBrowser(t *testing.T) (program, screenshotDir string) {
	t.Helper()
	screenshotDir = os.Getenv("RAM_BROWSER")
	if screenshotDir == "" {
		t.Skip("optional: make browser runs it in Chromium")
	}
	program, found := Find()
	if !found {
		t.Fatal("Chromium was not found: install Debian's package chromium")
	}
	return program, screenshotDir
}

// pageUser views a cluster in a browser.
type pageUser struct {
	t             *testing.T
	c             *cluster.Cluster
	page          *Page
	screenshotDir string
}

func (s pageUser) token(name, role string) string {
	s.t.Helper()
	var created struct{ Token string }
	err := s.c.RequestAs(s.c.Token(), "a", http.MethodPost, "/tokens/create",
		map[string]string{"name": name, "role": role}, &created)
	if err != nil {
		s.t.Fatal(err)
	}
	return created.Token
}

func (s pageUser) logIn(token string) {
	s.t.Helper()
	s.page.Await("the page prompts for a token", "document.activeElement?.id == 'token'")
	s.page.Type(token)
	s.page.Press("Enter")
}

func (s pageUser) awaitPrimary(node string) {
	s.t.Helper()
	s.page.Await("node "+node+" is the primary",
		fmt.Sprintf("!document.querySelector('#cluster').hidden && document.querySelector('.node.primary.healthy h2')?.textContent == %q", node))
}

// act activates the labeled button with the keyboard and confirms the prompt.
func (s pageUser) act(label, prompt string) {
	s.t.Helper()
	s.page.Await(label+" is offered", fmt.Sprintf("document.querySelector('button[aria-label=%q]')", label))
	s.page.Eval(fmt.Sprintf("document.querySelector('button[aria-label=%q]').focus()", label))
	s.page.Press("Enter")
	s.page.Await("the page prompts: "+prompt,
		fmt.Sprintf("document.querySelector('#dialog-prompt').textContent.includes(%q)", prompt))
	s.save("dialog-"+strings.ToLower(strings.ReplaceAll(label, " ", "-")), Screen{Width: 1280, Height: 900})
	for range 5 {
		if s.page.Eval("document.activeElement.id") == "dialog-go" {
			break
		}
		s.page.Press("Tab")
	}
	s.page.Press("Enter")
	s.page.Await("the dialog is closed", "!document.querySelector('#dialog').open")
}

func (s pageUser) save(name string, screen Screen) {
	s.t.Helper()
	s.page.Use(screen)
	s.page.Save(filepath.Join(s.screenshotDir, "page-"+name+".png"))
	s.page.Use(Screen{Width: 1280, Height: 900})
}

// TestLivePageOfAGitSource views a cluster whose head commit awaits approval.
func TestLivePageOfAGitSource(t *testing.T) {
	program, screenshotDir := requireBrowser(t)
	repo, c := gittest.New(t), cluster.New(t, "")
	spec := cluster.Spec{
		Nodes:   []string{"a"},
		Cluster: fmt.Sprintf("source \"git\" {\nurl = %q\nrequire_approval_for = \"all\"\n}", repo.URL()),
	}
	repo.Write("cluster.hcl", c.Text(spec.String()))
	first := repo.Commit("create the cluster")
	c.StartWith("a", "--git-url", repo.URL())
	c.AwaitFormed()
	c.CtlOK("source", "wait", "--commit", first)
	spec.Parameters = `work_mem = "64MB"`
	repo.Write("cluster.hcl", c.Text(spec.String()))
	repo.Commit("raise work_mem <b>now</b>")
	c.CtlOK("source", "sync")

	page := Open(t, program)
	s := pageUser{t, c, page, screenshotDir}
	page.Use(Screen{Width: 1280, Height: 900})
	page.Goto("https://" + c.Addr("a") + "/")
	s.logIn(s.token("eve", "viewer"))
	for selector, text := range map[string]string{
		"#verdict": "awaiting approval", "#source": "<b>now</b>", "#source-section:not([hidden])": "64MB",
		"#history": first[:10],
	} {
		page.Await(selector+" shows "+text,
			fmt.Sprintf("document.querySelector(%q)?.textContent.includes(%q) ?? false", selector, text))
	}
	s.save("git", Screen{Width: 1280, Height: 1200})
}

// TestLivePageOfTwoSites views a cluster with zones, a relay and a delayed standby.
func TestLivePageOfTwoSites(t *testing.T) {
	program, screenshotDir := requireBrowser(t)
	spec := cluster.Spec{Nodes: []string{"a", "b", "c", "d", "e"}, Node: map[string]string{}}
	for i, site := range []string{"east", "east", "west", "west", "west"} {
		spec.Node[spec.Nodes[i]] = fmt.Sprintf("site = %q\nzone = \"%[1]s-%d\"\n", site, i%2+1)
	}
	spec.Node["e"] += `delay = "1h"`
	c := cluster.New(t, spec.String())
	c.Start(spec.Nodes...)
	c.Apply("")

	page := Open(t, program)
	s := pageUser{t, c, page, screenshotDir}
	page.Use(Screen{Width: 1280, Height: 900})
	page.Goto("https://" + c.Addr("a") + "/")
	s.logIn(s.token("ann", "operator"))
	page.Await("the passive site is below its relay",
		"document.querySelectorAll('#picture .row')[2]?.textContent.includes('west (passive)') ?? false")
	page.Await("a switchover is offered only within the active site",
		`document.querySelectorAll('button[aria-label^="Switch over"]').length == 1`)
	s.save("sites", Screen{Width: 1280, Height: 1400})
}
