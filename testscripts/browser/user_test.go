package browser

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

var (
	laptop     = Screen{Width: 1366, Height: 768}
	darkLaptop = Screen{Width: 1366, Height: 768, Dark: true}
	phone      = Screen{Width: 390, Height: 844, Phone: true}
)

// views are the titles of the views, in the order of their links.
var views = []string{"Overview", "Changes", "Backups", "Activity"}

// requireBrowser returns the path of Chromium and the directory for screenshots, or ends the test. The tests run only if
// RAM_BROWSER names that directory.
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

// user views a cluster in a browser, and operates the page only with the keyboard.
type user struct {
	*Page
	c             *cluster.Cluster
	screenshotDir string
}

// newUser starts a browser.
func newUser(t *testing.T, c *cluster.Cluster) user {
	t.Helper()
	program, screenshotDir := requireBrowser(t)
	u := user{Open(t, program), c, screenshotDir}
	u.Use(laptop)
	return u
}

// part runs a part of a test. After a failure it saves a screenshot, and ends the test.
func (u user) part(name string, part func(t *testing.T)) {
	u.c.Part(name, func(t *testing.T) {
		u.In(t)
		defer func() {
			if t.Failed() {
				u.Save(filepath.Join(u.screenshotDir, "failed.png"))
			}
		}()
		part(t)
	})
}

// logIn opens the page of a node, logs out if necessary, and enters a token.
func (u user) logIn(node, token string) {
	u.t.Helper()
	u.Goto("https://" + u.c.Addr(node) + "/")
	u.Await("the page has started", "!document.querySelector('#login').hidden || !document.querySelector('#cluster').hidden")
	if u.Eval("document.querySelector('#login').hidden") == "true" {
		// The page reloads itself, and an expression that is evaluated meanwhile fails. So the user reloads it too.
		u.activate("Log out")
		u.Goto("https://" + u.c.Addr(node) + "/")
	}
	u.Await("the page prompts for a token", "document.activeElement?.id == 'token'")
	u.Type(token)
	u.Press("Enter")
}

// control returns an expression for the visible link or button whose accessible name begins with name.
func control(name string) string {
	return fmt.Sprintf(`[...(document.querySelector("dialog[open]") ?? document).querySelectorAll("a, button")].find((e) =>
		e.checkVisibility() && (e.ariaLabel ?? e.textContent).trim().startsWith(%q))`, name)
}

// focus presses Tab until the element of an expression has the focus.
func (u user) focus(description, element string) {
	u.t.Helper()
	u.Await("the page has "+description, element)
	for range 200 {
		if u.Eval("document.activeElement == "+element) == "true" {
			return
		}
		u.Press("Tab")
	}
	u.t.Fatalf("the Tab key does not reach %s", description)
}

// activate activates a link or a button.
func (u user) activate(name string) {
	u.t.Helper()
	u.focus(name, control(name))
	u.Press("Enter")
}

// open follows the link to a view, and waits until its panels have loaded.
func (u user) open(view string) {
	u.t.Helper()
	u.activate(view)
	u.Await("the view "+view+" is shown", fmt.Sprintf("document.title.startsWith(%q)", view))
	u.awaitLoaded()
}

func (u user) awaitLoaded() {
	u.t.Helper()
	u.Await("all panels have loaded", "!document.querySelector('[aria-busy=true]')")
}

// sees waits until an element of a CSS selector has all of the texts.
func (u user) sees(selector string, texts ...string) {
	u.t.Helper()
	condition := "e.checkVisibility()"
	for _, text := range texts {
		condition += fmt.Sprintf(" && e.textContent.includes(%q)", text)
	}
	u.Await(fmt.Sprintf("%s shows %q", selector, texts),
		fmt.Sprintf("[...document.querySelectorAll(%q)].some((e) => %s)", selector, condition))
}

// awaitCount waits until a CSS selector has a number of elements.
func (u user) awaitCount(selector string, count int) {
	u.t.Helper()
	u.Await(fmt.Sprintf("the page has %d of %s", count, selector),
		fmt.Sprintf("document.querySelectorAll(%q).length == %d", selector, count))
}

func (u user) awaitPrimary(node string) {
	u.t.Helper()
	u.sees(fmt.Sprintf(".node.primary.healthy[aria-label='Node %s']", node))
}

// confirm presses the main button of the dialog.
func (u user) confirm() {
	u.t.Helper()
	u.focus("the dialog's main button", "document.querySelector('#dialog-go:not([hidden])')")
	u.Press("Enter")
}

// act activates a button, and confirms its dialog, which must have the text prompt.
func (u user) act(name, prompt string) {
	u.t.Helper()
	u.activate(name)
	u.sees("dialog", prompt)
	u.confirm()
	u.awaitCount("dialog[open]", 0)
}

// buttons returns the accessible names of the visible buttons.
func (u user) buttons() []string {
	u.t.Helper()
	return strings.Split(u.Eval(`[...document.querySelectorAll("button")].filter((e) => e.checkVisibility())
		.map((e) => e.ariaLabel ?? e.textContent).join("\n")`), "\n")
}

// review checks the page with axe-core and saves a screenshot, in both themes and on a phone.
func (u user) review(name string) {
	u.t.Helper()
	if u.Eval("typeof axe") == "undefined" {
		script := testenv.Provide(u.t, "axe")
		if script == "" {
			u.t.Fatal("axe-core cannot be installed with -short, or without apt-get")
		}
		u.Inject(script)
	}
	const violations = `axe.run({preload: false, resultTypes: ["violations"]}).then((result) => result.violations.flatMap(
		(rule) => rule.nodes.map((node) => rule.id + " at " + node.target + ": " + node.failureSummary)).join("\n"))`
	for i, screen := range []Screen{phone, darkLaptop, laptop} {
		name := name + "-" + []string{"phone", "dark", "light"}[i]
		u.Use(screen)
		u.settle()
		u.Save(filepath.Join(u.screenshotDir, name+".png"))
		if found := u.Eval(violations); found != "" {
			u.t.Errorf("%s: axe-core reports:\n%s", name, found)
		}
		if u.Eval(fmt.Sprint("document.documentElement.scrollWidth > ", screen.Width)) == "true" {
			u.t.Errorf("%s: the page is wider than the screen", name)
		}
	}
}

// settle scrolls to the top, and waits until the page has been drawn and its transitions have ended.
func (u user) settle() {
	u.t.Helper()
	u.Eval("scrollTo(0, 0), new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
	u.Await("no transition is in progress", "!document.getAnimations().some((a) => a instanceof CSSTransition)")
}

// checkIsolation checks that the page has had no exception, and has sent requests only to the nodes.
func (u user) checkIsolation(nodes []string) {
	u.t.Helper()
	if errs := u.Errors(); len(errs) > 0 {
		u.t.Errorf("the browser reports errors:\n%s", strings.Join(errs, "\n"))
	}
	requests := u.Requests()
	if len(requests) == 0 {
		u.t.Error("no request was recorded")
	}
	for _, request := range requests {
		target, err := url.Parse(request)
		if err != nil {
			u.t.Fatal(err)
		}
		// The browser's own controls, such as the field for a time, have icons with data URLs.
		isNode := slices.ContainsFunc(nodes, func(node string) bool { return u.c.Addr(node) == target.Host })
		if !isNode && target.Scheme != "data" {
			u.t.Errorf("the page has requested %s", request)
		}
	}
}
