package httpapi

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi/backendtest"
)

func TestEachBackendMethodHasARoute(t *testing.T) {
	routed := make(map[string]bool)
	for _, r := range api.Routes {
		b := &backendtest.Methods{}
		server := &Server{Backend: b.Backend(), Access: &recorder{}, Forward: &recorder{}, Audit: &recorder{}}
		request := httptest.NewRequest(r.Method, api.Prefix+pathExample(r), nil)
		request.Header.Set("Authorization", "Bearer t0ken")
		w := httptest.NewRecorder()
		server.Handler().ServeHTTP(w, request)
		if w.Code != http.StatusOK || len(b.Called) != 1 {
			t.Errorf("%s %s: HTTP %d, calls %q of the backend", r.Method, r.Path, w.Code, b.Called)
			continue
		}
		routed[b.Called[0]] = true
	}
	for _, service := range reflect.VisibleFields(reflect.TypeFor[api.Backend]()) {
		for i := range service.Type.NumMethod() {
			if name := service.Type.Method(i).Name; !routed[name] {
				t.Errorf("no route calls %s.%s", service.Type, name)
			}
		}
	}
}

func TestRequestsWithoutARoute(t *testing.T) {
	for _, test := range []struct {
		request, allow string
		status         int
	}{
		{"GET /api/v1/nowhere", "", http.StatusNotFound},
		{"GET /api/v2/status", "", http.StatusNotFound},
		{"GET /api/v1/apply", "POST", http.StatusMethodNotAllowed},
		{"POST /api/v1/status", "GET, HEAD", http.StatusMethodNotAllowed},
		{"DELETE /api/v1/backups/latest", "GET, HEAD", http.StatusMethodNotAllowed},
		{"POST /primary", "GET, HEAD, OPTIONS", http.StatusMethodNotAllowed},
	} {
		method, path, _ := strings.Cut(test.request, " ")
		r := &recorder{}
		w := httptest.NewRecorder()
		server := &Server{Access: r, Forward: r, Audit: r}
		server.Handler().ServeHTTP(w, httptest.NewRequest(method, path, nil))
		var envelope api.Envelope
		if err := json.Unmarshal(w.Body.Bytes(), &envelope); err != nil || envelope.Message == "" {
			t.Errorf("%s: %s, %v", test.request, w.Body, err)
		}
		if w.Code != test.status || w.Header().Get("Allow") != test.allow {
			t.Errorf("%s: HTTP %d, Allow %q", test.request, w.Code, w.Header().Get("Allow"))
		}
	}
}

func TestAuditRecordsTheAction(t *testing.T) {
	r, _, client := serve(t)
	if _, err := api.CancelSwitchoverRoute.Call(t.Context(), client, api.CancelSwitchoverRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Decision(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if len(r.audit) != 1 || r.audit[0].Action != "Cancel the scheduled switchover." || r.audit[0].Who != "admin.token" {
		t.Errorf("audited: %+v", r.audit)
	}
}

func TestAuditNamesTheUserAndTheObject(t *testing.T) {
	r := &recorder{}
	backend := api.Backend{Source: &backendtest.Methods{}, Logs: &backendtest.Methods{}}
	s := httptest.NewServer((&Server{Backend: backend, Access: r, Forward: r, Audit: r}).Handler())
	defer s.Close()
	const user = "åsa as root@db1"
	for _, token := range []string{"t0ken", "wrong"} {
		client, err := api.NewClient(api.ClientConfig{Addrs: []string{s.URL}, Token: token, User: user})
		if err != nil {
			t.Fatal(err)
		}
		// Only the entries matter. Neither request has the field By.
		_ = api.ApproveCommitRoute.Call(t.Context(), client, api.ApproveCommitRequest{Commit: "3f9c2a1"})
		_, _ = client.AuditLog(t.Context(), api.AuditRequest{Limit: 1})
	}
	if len(r.audit) != 4 || r.audit[0].Action != "Approve the commit that awaits approval (commit 3f9c2a1)." {
		t.Fatalf("audited: %+v", r.audit)
	}
	for _, entry := range r.audit {
		if entry.By != user {
			t.Errorf("got the user %q, want %q: %+v", entry.By, user, entry)
		}
	}
}

// A client such as curl reads the response only after it has sent the whole body.
func TestOversizedBodyGetsErrorResponse(t *testing.T) {
	_, server, _ := serve(t)
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const size = api.MaxBody + 24<<20
	if _, err := fmt.Fprintf(conn, "POST /api/v1/apply HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer t0ken\r\nContent-Length: %d\r\n\r\n", size); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, `{"source":"`+strings.Repeat("x", size-11)); err != nil {
		t.Fatalf("the connection was closed before the request was sent: %v", err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusRequestEntityTooLarge || !strings.Contains(string(text), "request body") {
		t.Errorf("%s: %s", resp.Status, text)
	}
}

// pathExample returns a path that matches the pattern of a route.
func pathExample(r api.Route) string {
	return strings.NewReplacer("{number}", "7", "{node}", "latest", "{pid}", "7", "{event}", "7", "{id}", "latest", "{cause}", "failover", "{action}", "restart").Replace(r.Path)
}
