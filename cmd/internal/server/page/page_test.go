package page_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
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

// ramd is a fake ramd that serves the page as node a. It sets Overview.Verdict to the number of polls received.
type ramd struct {
	other  string // host:port of node b
	events chan state.Event
	fail   func(http.ResponseWriter, *http.Request) // handles the second poll; nil for a normal response
}

func (d *ramd) start(t *testing.T) *httptest.Server {
	mux := http.NewServeMux()
	server := httptest.NewUnstartedServer(mux)
	own := server.Listener.Addr().String()
	polls := make(chan int, 1)
	polls <- 0
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { page.Serve(w, r, []string{own, d.other}) })
	mux.HandleFunc("GET "+page.Prefix, page.ServeFile)
	mux.HandleFunc("GET /api/v1/health", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /api/v1/overview", func(w http.ResponseWriter, r *http.Request) {
		poll := 1 + <-polls
		polls <- poll
		if poll == 2 && d.fail != nil {
			d.fail(w, r)
			return
		}
		api.WriteData(w, api.Overview{
			Status:  status.Status{Cluster: "demo", Raft: status.RaftStatus{Voters: []string{"a", "b"}}, Nodes: []status.NodeStatus{}},
			Verdict: fmt.Sprint(poll), Nodes: []api.OverviewNode{{Name: "a", API: own}, {Name: "b", API: d.other}}, Backups: []api.OverviewLine{},
		})
	})
	mux.HandleFunc("GET /api/v1/events", func(w http.ResponseWriter, r *http.Request) {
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
	})
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server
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

func TestAHiddenPageDoesNotPollOnEachEvent(t *testing.T) {
	p := open(t)
	d := &ramd{events: make(chan state.Event)}
	logIn(p, d.start(t).URL)
	p.Eval("Object.defineProperty(document, 'hidden', { value: true })")
	const events = 20
	for seq := range uint64(events) {
		d.events <- state.Event{Seq: seq + 1, At: time.Now(), Severity: state.Info, Message: "something happens"}
		p.Await("the event is shown", fmt.Sprintf("document.querySelectorAll('#events li').length == %d", seq+1))
		time.Sleep(100 * time.Millisecond)
	}
	if p.Eval("Number(document.querySelector('#verdict').textContent) < 10") != "true" {
		t.Errorf("the page polled %s times for %d events", p.Eval("document.querySelector('#verdict').textContent"), events)
	}
}
