package httpapi

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi/backendtest"
	"github.com/ramhq/ram/cmd/internal/server/page"
)

// requestPage sends a request without a token. If clear is set, it counts as a clear-text request from another host.
func requestPage(clear bool, method, path string, header http.Header) *httptest.ResponseRecorder {
	server := &Server{
		Backend: new(backendtest.Methods).Backend(), Access: &recorder{}, Forward: &recorder{}, Audit: &recorder{},
		Nodes:       func() []string { return []string{"10.0.0.11:8080", "10.0.0.12:8080", "[fd00::3]:8080"} },
		InClearText: func(*http.Request) bool { return clear },
		Local:       fixed(LocalState{}),
	}
	r := httptest.NewRequest(method, path, nil)
	r.Host = "10.0.0.11:8080"
	for name, values := range header {
		r.Header[name] = values
	}
	w := httptest.NewRecorder()
	server.Handler().ServeHTTP(w, r)
	return w
}

var browser = http.Header{"Accept": {"text/html,application/xhtml+xml,*/*;q=0.8"}, "User-Agent": {"Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"}}

func TestBrowsersGetThePageAndLoadBalancersTheHealth(t *testing.T) {
	w := requestPage(false, http.MethodGet, "/", browser)
	if w.Code != http.StatusOK || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") {
		t.Errorf("browser: HTTP %d, %v", w.Code, w.Header())
	}
	for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
		for agent, accept := range map[string]string{
			"":                  "",
			"curl/8.14.1":       "*/*",
			"Mozilla/5.0":       "application/json, text/plain, */*",
			"Uptime-Kuma/2.0.2": "text/html,application/xhtml+xml,application/xml;q=0.9,image/webp,image/apng,*/*;q=0.8,application/signed-exchange;v=b3;q=0.9",
			"Java/21.0.8":       "text/html, image/gif, image/jpeg, */*; q=0.2",
		} {
			w := requestPage(true, method, "/", http.Header{"Accept": {accept}, "User-Agent": {agent}})
			if w.Code != http.StatusServiceUnavailable || w.Header().Get("Content-Type") != "application/json" {
				t.Errorf("%s from %q with Accept %q: HTTP %d, %v", method, agent, accept, w.Code, w.Header())
			}
		}
	}
}

func TestEachViewHasItsOwnURL(t *testing.T) {
	overview := requestPage(false, http.MethodGet, "/", browser)
	for _, path := range []string{"/changes", "/backups?at=2027-01-05T03:00:00Z", "/activity"} {
		w := requestPage(false, http.MethodGet, path, browser)
		if w.Code != http.StatusOK || w.Body.String() != overview.Body.String() {
			t.Errorf("%s: HTTP %d, %q", path, w.Code, w.Body)
		}
		const policy = "Content-Security-Policy"
		if got, want := w.Header().Get(policy), overview.Header().Get(policy); got != want {
			t.Errorf("%s has the policy %q, want %q", path, got, want)
		}
	}
}

func TestThePageIsNotServedInClearText(t *testing.T) {
	for _, path := range []string{"/", "/changes?revision=3", "/backups", "/activity"} {
		w := requestPage(true, http.MethodGet, path, browser)
		if w.Code != http.StatusTemporaryRedirect || w.Header().Get("Location") != "https://10.0.0.11:8080"+path {
			t.Errorf("%s: HTTP %d, %v", path, w.Code, w.Header())
		}
	}
}

func TestPagePolicyForbidsOtherOrigins(t *testing.T) {
	policy := requestPage(false, http.MethodGet, "/", browser).Header().Get("Content-Security-Policy")
	for _, part := range []string{"default-src 'none'", "script-src 'self';", "style-src 'self';", "connect-src 'self' 10.0.0.11:8080 10.0.0.12:8080;", "frame-ancestors 'none'", "base-uri 'none'", "form-action 'none'"} {
		if !strings.Contains(policy, part) {
			t.Errorf("the policy %q lacks %q", policy, part)
		}
	}
	if strings.Contains(policy, "unsafe") || strings.Contains(policy, "http") {
		t.Errorf("the policy permits too much: %q", policy)
	}
}

// references matches the resources that a file of the page loads through HTML attributes and module imports.
var references = regexp.MustCompile(`(?:src|href)="([^"]*)"|from "(\.[^"]*)"`)

// outside matches references to other sites, and inline code or styles.
var outside = regexp.MustCompile(`https?://[^$]|@import|\burl\(|innerHTML|eval\(|<style|\sstyle=|\son[a-z]+=|<script[^>]*>[^<]`)

func TestFilesOfThePage(t *testing.T) {
	files := os.DirFS("../page/files")
	var names []string
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})
	if err != nil || len(names) < 5 {
		t.Fatalf("files: %v, %v", names, err)
	}
	loaded := map[string]bool{"index.html": true}
	size := 0
	for _, name := range names {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			t.Fatal(err)
		}
		size += len(text)
		for _, found := range references.FindAllStringSubmatch(string(text), -1) {
			url := "/" + found[1]
			if found[2] != "" {
				url = path.Join(page.Prefix, path.Dir(name), found[2])
			}
			loaded[strings.TrimPrefix(url, page.Prefix)] = true
			if w := requestPage(false, http.MethodGet, url, nil); w.Code != http.StatusOK || w.Header().Get("X-Content-Type-Options") != "nosniff" {
				t.Errorf("%s loads %s: HTTP %d, %v", name, url, w.Code, w.Header())
			}
		}
		if what := outside.FindString(strings.ReplaceAll(string(text), "http://www.w3.org/2000/svg", "")); what != "" {
			t.Errorf("%s has %q", name, what)
		}
	}
	for _, name := range names {
		if !loaded[name] {
			t.Errorf("nothing loads %s", name)
		}
	}
	if size > 200_000 {
		t.Errorf("the page has %d bytes", size)
	}
	if w := requestPage(false, http.MethodGet, page.Prefix+"nothing.js", nil); w.Code != http.StatusNotFound {
		t.Errorf("a file that does not exist: HTTP %d", w.Code)
	}
}

// The page switches to another node when the node that served it fails. No other site can read a response.
func TestCORSAllowsOnlyNodes(t *testing.T) {
	for origin, allowed := range map[string]bool{"https://10.0.0.12:8080": true, "http://10.0.0.12:8080": true, "https://10.0.0.12": false, "https://example.com": false, "null": false} {
		requested := http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"GET"}, "Authorization": {"Bearer viewer"}}
		for _, method := range []string{http.MethodGet, http.MethodOptions} {
			w := requestPage(false, method, api.Prefix+"/status", requested)
			if got := w.Header().Get("Access-Control-Allow-Origin"); (got == origin) != allowed || !allowed && got != "" {
				t.Errorf("%s from %s: Access-Control-Allow-Origin is %q", method, origin, got)
			}
			if w.Header().Get("Access-Control-Allow-Credentials") != "" {
				t.Errorf("%s: a browser may add a cookie", origin)
			}
		}
	}
}

// The CORS preflight must fail: once the token has been sent, it is too late to reject it.
func TestNoPageMaySendATokenInClearText(t *testing.T) {
	requested := http.Header{"Origin": {"http://10.0.0.12:8080"}, "Access-Control-Request-Method": {"GET"}, "Access-Control-Request-Headers": {"authorization"}}
	w := requestPage(true, http.MethodOptions, api.Prefix+"/status", requested)
	for name := range w.Header() {
		if strings.HasPrefix(name, "Access-Control-") {
			t.Errorf("%s: %s", name, w.Header().Get(name))
		}
	}
}
