package page_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/page"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/browser"
)

// open starts a browser, or skips the test unless RAM_BROWSER is set.
func open(t *testing.T) *browser.Page {
	t.Helper()
	if os.Getenv("RAM_BROWSER") == "" {
		t.Skip(`optional: run "make browser" to test in Chromium`)
	}
	program, found := browser.Find()
	if !found {
		t.Fatal("Chromium was not found: install Debian's package chromium")
	}
	return browser.Open(t, program)
}

// ramd is a fake ramd that serves the page as node a. It sets Overview.Verdict to the number of polls received. Its
// other routes do not respond until respond has been called for them.
type ramd struct {
	other  string // host:port of node b
	events chan state.Event
	fail   func(http.ResponseWriter, *http.Request) // handles the second poll; nil for a normal response

	mu        sync.Mutex
	overview  api.Overview        // the fields that a test has set with change
	responses map[string]any      // by route; an error, or JSON as a string
	requests  map[string][]string // the bodies of the requests, by route
}

func (d *ramd) start(t *testing.T) *httptest.Server {
	d.responses, d.requests = map[string]any{}, map[string][]string{}
	mux := http.NewServeMux()
	server := httptest.NewUnstartedServer(mux)
	own := server.Listener.Addr().String()
	d.overview = api.Overview{
		Status: status.Status{
			Cluster: "demo", Raft: status.RaftStatus{Voters: []string{"a", "b"}, HasQuorum: true}, Nodes: []status.NodeStatus{},
		},
		Nodes: []api.OverviewNode{{Name: "a", API: own}, {Name: "b", API: d.other}}, Backups: []api.OverviewLine{},
	}
	for _, path := range append([]string{"/{$}"}, page.ViewPaths...) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) { page.Serve(w, r, []string{own, d.other}) })
	}
	mux.HandleFunc("GET "+page.Prefix, page.ServeFile)
	mux.HandleFunc("GET /api/v1/health", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /api/v1/overview", d.serveOverview)
	mux.HandleFunc("GET /api/v1/events", d.serveEvents)
	mux.HandleFunc("/api/v1/", d.serveRoute)
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server
}

// record notes a request, and returns its route.
func (d *ramd) record(r *http.Request) string {
	body, _ := io.ReadAll(r.Body)
	route := strings.TrimPrefix(r.URL.Path, api.Prefix)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requests[route] = append(d.requests[route], string(body))
	return route
}

// received returns the bodies of the requests for a route.
func (d *ramd) received(route string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.requests[route])
}

// respond sets the response of a route: an error, or its data as a string of JSON.
func (d *ramd) respond(route string, response any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.responses[route] = response
}

func (d *ramd) response(route string) any {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.responses[route]
}

// change edits the overview.
func (d *ramd) change(edit func(*api.Overview)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	edit(&d.overview)
}

func (d *ramd) serveOverview(w http.ResponseWriter, r *http.Request) {
	poll := len(d.received(d.record(r)))
	if poll == 2 && d.fail != nil {
		d.fail(w, r)
		return
	}
	if err, fails := d.response("/overview").(error); fails {
		api.WriteError(w, err)
		return
	}
	d.change(func(o *api.Overview) {
		o.Verdict = fmt.Sprint(poll)
		api.WriteData(w, o)
	})
}

func (d *ramd) serveEvents(w http.ResponseWriter, r *http.Request) {
	for {
		_ = http.NewResponseController(w).Flush()
		select {
		case event := <-d.events:
			text, _ := json.Marshal(event)
			fmt.Fprintf(w, "data: %s\n\n", text)
		case <-r.Context().Done():
			return
		}
	}
}

func (d *ramd) serveRoute(w http.ResponseWriter, r *http.Request) {
	route := d.record(r)
	for r.Context().Err() == nil {
		switch response := d.response(route).(type) {
		case error:
			api.WriteError(w, response)
			return
		case string:
			api.WriteData(w, json.RawMessage(response))
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// awaitText waits until an element contains a text.
func awaitText(p *browser.Page, selector, text string) {
	p.Await(selector+" shows "+text, fmt.Sprintf("document.querySelector(%q)?.textContent.includes(%q)", selector, text))
}

// awaitPolls waits until the page has shown the results of some more polls.
func awaitPolls(p *browser.Page, count int) {
	const poll = "Number(document.querySelector('#verdict').textContent)"
	p.Await("the page keeps polling", fmt.Sprintf("%s >= %s + %d", poll, p.Eval(poll), count))
}

func logIn(p *browser.Page, url string) {
	p.Goto(url)
	p.Await("the page prompts for a token", "document.activeElement?.id == 'token'")
	p.Type("t0ken")
	p.Press("Enter")
	p.Await("the page shows the cluster", "Number(document.querySelector('#verdict').textContent) >= 1")
}

// The page's node drops one request, and the next node hangs: it accepts connections but never responds.
func TestThePageStaysWithTheNodeThatResponds(t *testing.T) {
	lost, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer lost.Close()
	for name, fail := range map[string]func(http.ResponseWriter, *http.Request){
		"no response": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"a partial response": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1000")
			_, _ = io.WriteString(w, `{"success": true, "data": {`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := open(t)
			d := &ramd{other: lost.Addr().String(), fail: fail}
			logIn(p, d.start(t).URL)
			p.Await("the page keeps polling", "Number(document.querySelector('#verdict').textContent) >= 5 && document.querySelector('#connection').hidden")
		})
	}
}

func TestATokenGoesToOtherHostsOverTLSOnly(t *testing.T) {
	p := open(t)
	p.Goto((&ramd{}).start(t).URL)
	p.Await("the page prompts for a token", "document.activeElement?.id == 'token'")
	got := p.Eval(`import("/page/cluster.js").then(async (cluster) => {
		const requested = [];
		window.fetch = async (url) => { requested.push(url); throw new Error("no network"); };
		cluster.setNodes(["10.0.0.12:8080", "127.0.0.2:8080", "127.0.0.3.example.com:8080", "[fd00::3]:8080"]);
		for (let i = 0; i < 4; i++) {
			cluster.switchToNext();
			await cluster.get("").catch(() => {});
		}
		return requested.join(" ");
	})`)
	want := "https://10.0.0.12:8080/api/v1/ http://127.0.0.2:8080/api/v1/ https://127.0.0.3.example.com:8080/api/v1/ https://[fd00::3]:8080/api/v1/"
	if got != want {
		t.Errorf("the page requests\n%s, want\n%s", strings.ReplaceAll(got, " ", "\n"), strings.ReplaceAll(want, " ", "\n"))
	}
}

func TestAHiddenPageDoesNotPoll(t *testing.T) {
	p := open(t)
	d := &ramd{events: make(chan state.Event)}
	logIn(p, d.start(t).URL)
	// The requests are counted in the page, because one may be on its way to the server now.
	p.Eval("Object.defineProperty(document, 'hidden', { value: true, configurable: true })")
	p.Eval("(window.requests = 0, window.send = fetch, window.fetch = (...args) => (requests++, send(...args)))")
	for seq := range uint64(20) { // this takes longer than two intervals of the poll
		d.events <- state.Event{Seq: seq + 1, At: time.Now(), Severity: state.Info, Message: "something happens"}
		p.Await("the event is shown", fmt.Sprintf("document.querySelectorAll('#events li').length == %d", seq+1))
		time.Sleep(250 * time.Millisecond)
	}
	if got := p.Eval("requests"); got != "0" {
		t.Errorf("the hidden page has sent %s requests", got)
	}
	p.Eval("Object.defineProperty(document, 'hidden', { value: false })")
	awaitPolls(p, 1)
}

// pendingCommit returns the response of /pending for a commit that awaits approval.
func pendingCommit(id, subject, effect string) string {
	return fmt.Sprintf(`{"kind": "commit", "title": "Awaiting approval", "reasons": [%[3]q],
		"commit": {"id": %[1]q, "author": "Ann", "subject": %[2]q}, "approval": {"commit": %[1]q, "effects": [%[3]q]}}`,
		id, subject, effect)
}

func TestApproveCoversTheCommitInTheDialog(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	const hostile = `<img src=x onerror="document.title='run'">`
	d.change(func(o *api.Overview) { o.Pending = "first" })
	d.respond("/pending", pendingCommit("1111111", hostile, "restarts the primary"))
	logIn(p, url+"/changes")
	awaitText(p, "#waiting", hostile)
	p.Eval("document.querySelector('button[aria-label=Approve]').click()")
	awaitText(p, "#dialog", "Restarts the primary")

	d.respond("/pending", pendingCommit("2222222", "drop \u202eit", "drops database app"))
	d.change(func(o *api.Overview) { o.Pending = "second" })
	awaitText(p, "#waiting", `drop \u202eit`) // the character that would reverse the text is spelled out
	awaitText(p, "#dialog", hostile)
	d.respond("/source/approve", api.Errorf(http.StatusConflict, "another commit awaits approval"))
	p.Eval("document.querySelector('#dialog-go').click()")
	awaitText(p, "#dialog-error", "Another commit awaits approval")

	want := []string{`{"commit":"1111111","effects":["restarts the primary"]}`}
	if got := d.received("/source/approve"); !slices.Equal(got, want) {
		t.Errorf("the page approves %q, want %q", got, want)
	}
	if p.Eval("document.querySelector('#dialog-go').hidden") != "true" {
		t.Error("the dialog offers the rejected approval again")
	}
}

func TestADestructiveApprovalShowsWhatItDestroys(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	d.change(func(o *api.Overview) { o.Pending = "first" })
	d.respond("/pending", `{"kind": "commit", "reasons": ["destroys database store"], "caveat": "Not checked.",
		"commit": {"id": "1111111", "author": "Ann", "subject": "Drop store"}, "approval": {"commit": "1111111"},
		"plan": {"summary": {"destructive": true}, "effects": [{"text": "disconnects the clients of store"}],
			"steps": [{"id": "objects", "summary": "update databases",
			"sql": [{"sql": "DROP DATABASE store", "details": ["the database has 7.3 MB and 0 sessions"]}]}]}}`)
	logIn(p, url+"/changes")
	awaitText(p, "#waiting", "Not checked.")
	p.Eval("document.querySelector('button[aria-label=Approve]').click()")
	awaitText(p, "#dialog", "The database has 7.3 MB and 0 sessions.")
	awaitText(p, "#dialog", "Disconnects the clients of store")
	awaitText(p, "#dialog-go.danger", "Approve")
}

func TestATableInTheNotesKeepsItsColumns(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	const table = "  POOLER  CLIENTS\n  a            12"
	d.change(func(o *api.Overview) {
		o.Notes = "  Node b accepts writes.\n\n" + strings.Replace(table, "POOLER", "\x1b[1mPOOLER\x1b[0m", 1)
	})
	logIn(p, url)
	awaitText(p, "#notes p", "Node b accepts writes.")
	// innerText is the text as it is laid out.
	if got := p.Eval("document.querySelector('#notes pre')?.innerText ?? ''"); got != table {
		t.Errorf("got %q, want %q", got, table)
	}
}

func TestTheCommandsOfARemedyAreSetAsCode(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	d.change(func(o *api.Overview) {
		o.Status.Conditions = append(o.Status.Conditions, state.Condition{
			Remedy: "run ramctrl switchover --to b, or ramctrl upgrade finalize to go on; ramctrl plan shows why",
		})
	})
	logIn(p, url)
	awaitText(p, ".remedy", "shows why")
	const want = "ramctrl switchover --to b|ramctrl upgrade finalize|ramctrl plan"
	if got := p.Eval("[...document.querySelectorAll('.remedy code')].map((e) => e.textContent).join('|')"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// locks returns the response of /activity/locks for sessions that can be canceled.
func locks(pids ...int) string {
	var sessions []string
	for _, pid := range pids {
		sessions = append(sessions, fmt.Sprintf(`{"node": "a", "pid": %d, "depth": 0, "blocks": 1, "summary": "active",
			"cancel": {"label": "Cancel", "prompt": "Cancel it?", "path": "/sessions/a/%[1]d/cancel", "body": {}}}`, pid))
	}
	return `{"sessions": [` + strings.Join(sessions, ",") + `]}`
}

func TestTheFocusStaysWithItsSession(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	d.respond("/activity/locks", locks(101, 102))
	logIn(p, url+"/activity")
	awaitText(p, "#blocking", "102")
	const label = "Cancel the statement of session 102"
	p.Eval(fmt.Sprintf("document.querySelector('button[aria-label=%q]').focus()", label))

	d.respond("/activity/locks", locks(102, 103, 101))
	awaitText(p, "#blocking", "103")
	if got := p.Eval("document.activeElement.ariaLabel"); got != label {
		t.Errorf("after a refresh, the focus is on %q, want %q", got, label)
	}
}

func TestAPanelShowsTheStateOfItsData(t *testing.T) {
	p := open(t)
	d := &ramd{}
	url := d.start(t).URL
	d.respond("/activity/sizes", api.Errorf(http.StatusServiceUnavailable, "the measurement timed out"))
	d.respond("/activity/statements", api.Errorf(http.StatusForbidden, "this needs the role admin"))
	logIn(p, url+"/activity")
	awaitText(p, "#blocking [aria-busy=true]", "Loading")
	awaitText(p, "#sizes", "The measurement timed out")
	awaitText(p, "#statements", "lacks the right")

	d.respond("/activity/locks", locks())
	awaitText(p, "#blocking:not(.old)", "No session waits for a lock")
	d.respond("/activity/locks", api.Errorf(http.StatusServiceUnavailable, "node a does not respond"))
	awaitText(p, "#blocking.old", "Old data from")
	awaitText(p, "#blocking.old", "Node a does not respond")
	d.respond("/activity/locks", locks(101))
	awaitText(p, "#blocking:not(.old)", "101")

	d.change(func(o *api.Overview) { o.Status.Raft.HasQuorum = false })
	awaitText(p, "#connection", "no contact with a Raft quorum")

	// More time has passed than the page waits before it retries a cheap route.
	awaitPolls(p, 2)
	for _, route := range []string{"/activity/sizes", "/activity/statements"} {
		if got := len(d.received(route)); got != 1 {
			t.Errorf("%s was requested %d times without the user's request", route, got)
		}
	}
	d.respond("/activity/sizes", `{"node": "a", "bytes": 1536, "databases": []}`)
	p.Eval("document.querySelector('#refresh').click()")
	awaitText(p, "#sizes:not(.old)", "1.5 kB on node a")

	// The sizes are not polled, so only the overview reveals that they cannot be refreshed.
	d.respond("/overview", api.Errorf(http.StatusServiceUnavailable, "ramd is stopping"))
	awaitText(p, "#connection", "ramd is stopping")
	awaitText(p, "#sizes.old", "Old data from")
}

// A browser opens only six connections to a host, and the Activity view has five routes that do not respond here.
func TestLeavingAViewEndsItsRequests(t *testing.T) {
	p := open(t)
	d := &ramd{}
	logIn(p, d.start(t).URL+"/changes")
	p.Eval("(window.signals = [], window.send = fetch, window.fetch = (url, options) => " +
		"(url.includes('/activity/') && signals.push(options.signal), send(url, options)))")
	p.Eval(`document.querySelector('nav a[href="/activity"]').click()`)
	p.Await("the view requests its routes", "signals.length == 5")
	p.Eval("history.back()")
	p.Await("the previous view is shown", "document.querySelector('#view-changes')")
	if got := p.Eval("signals.filter((signal) => !signal.aborted).length"); got != "0" {
		t.Errorf("%s requests of the Activity view are still in progress", got)
	}
}
