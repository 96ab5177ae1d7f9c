package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi/backendtest"
	"github.com/ramhq/ram/reconcile/state/access"
)

// send sends a request with a token to a server whose backend accepts everything.
func send(t *testing.T, r api.Route, token string) (called []string, audit []api.AuditEntry, status int, message string) {
	t.Helper()
	return sendTo(t, "", r, token)
}

// sendTo is like send, with the given URL prefix.
func sendTo(t *testing.T, server string, r api.Route, token string) (called []string, audit []api.AuditEntry, status int, message string) {
	t.Helper()
	b, rest := &backendtest.Methods{}, &recorder{}
	request := httptest.NewRequest(r.Method, server+api.Prefix+pathExample(r), nil)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token+".ca")
	}
	w := httptest.NewRecorder()
	s := &Server{Backend: b.Backend(), Access: rest, Forward: rest, Audit: rest, InClearText: inClearText}
	s.Handler().ServeHTTP(w, request)
	var envelope api.Envelope
	if err := json.Unmarshal(w.Body.Bytes(), &envelope); err != nil {
		t.Fatalf("%s %s: %v", r.Method, r.Path, err)
	}
	return b.Called, rest.audit, w.Code, envelope.Message
}

// inClearText selects the requests that may have been intercepted.
func inClearText(r *http.Request) bool { return r.URL.Scheme == "http" }

func TestTokensInClearTextAreRejected(t *testing.T) {
	for _, r := range api.Routes {
		if r.Role == api.Public {
			continue
		}
		for token, want := range map[string]int{"": http.StatusUnauthorized, "wrong": http.StatusUnauthorized, string(access.Admin): http.StatusForbidden} {
			called, audit, status, message := sendTo(t, "http://10.0.0.11:8080", r, token)
			if status != want || len(called) > 0 || len(audit) != 1 {
				t.Errorf("%s %s with the token %q: HTTP %d, calls %q, audit log %+v", r.Method, r.Path, token, status, called, audit)
			}
			if want == http.StatusForbidden && (audit[0].Who != "of-admin" || !strings.Contains(message, "ramctrl secrets token rotate of-admin") || !strings.Contains(message, "use https")) {
				t.Errorf("%s %s: %q, audited as %+v", r.Method, r.Path, message, audit)
			}
		}
	}
}

func TestEachRouteRequiresItsRole(t *testing.T) {
	for _, r := range api.Routes {
		if r.Role == api.Public {
			if called, audit, status, _ := send(t, r, ""); status != http.StatusOK || len(called) != 1 || len(audit) > 0 {
				t.Errorf("%s %s without a token: HTTP %d, calls %q, audit log %+v", r.Method, r.Path, status, called, audit)
			}
			continue
		}
		for i, role := range access.Roles() {
			enough := i >= slices.Index(access.Roles(), r.Role)
			called, audit, status, message := send(t, r, string(role))
			switch {
			case enough && (status != http.StatusOK || len(called) != 1):
				t.Errorf("%s %s as %s: HTTP %d, %s", r.Method, r.Path, role, status, message)
			case !enough && (status != http.StatusForbidden || len(called) > 0):
				t.Errorf("%s %s as %s: HTTP %d, calls %q", r.Method, r.Path, role, status, called)
			case !enough && !strings.Contains(message, "a token with the role "+string(r.Role)):
				t.Errorf("%s %s as %s: %q does not name the role that is needed", r.Method, r.Path, role, message)
			}
			if audited := len(audit) == 1 && audit[0].Who == "of-"+string(role) && audit[0].Status == status; audited != (r.Role != api.Viewer) {
				t.Errorf("%s %s as %s: the audit log has %+v", r.Method, r.Path, role, audit)
			}
		}
		for token, who := range map[string]string{"": unauthenticated, "wrong": unauthenticated, "expired": "ci"} {
			called, audit, status, _ := send(t, r, token)
			if status != http.StatusUnauthorized || len(called) > 0 || len(audit) != 1 || audit[0].Who != who {
				t.Errorf("%s %s with the token %q: HTTP %d, calls %q, audit log %+v", r.Method, r.Path, token, status, called, audit)
			}
		}
	}
}

func TestPollsOfTheLogsAreAuditedOncePerMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rest := &recorder{}
		handler := (&Server{Backend: new(backendtest.Methods).Backend(), Access: rest, Forward: rest, Audit: rest}).Handler()
		for range 4 {
			request := httptest.NewRequest(http.MethodGet, api.Prefix+"/logs?cursor=null", nil)
			request.Header.Set("Authorization", "Bearer "+string(access.Admin))
			handler.ServeHTTP(httptest.NewRecorder(), request)
			time.Sleep(30 * time.Second)
		}
		if len(rest.audit) != 2 {
			t.Errorf("the audit log has %+v", rest.audit)
		}
	})
}

// remover is a backend that records the author of a node's removal.
type remover struct {
	backendtest.Methods
	by string
}

func (b *remover) RemoveNode(_ context.Context, r api.RemoveNodeRequest) (api.NodesChanged, error) {
	b.by = r.By
	return api.NodesChanged{}, nil
}

func TestRemovalIsAttributedToTheToken(t *testing.T) {
	b, rest := &remover{}, &recorder{}
	request := httptest.NewRequest(http.MethodDelete, api.Prefix+"/cluster/remove-node?node_id=4", strings.NewReader(`{"by": "ann"}`))
	request.Header.Set("Authorization", "Bearer "+string(access.Admin))
	server := &Server{Backend: api.Backend{Nodes: b}, Access: rest, Forward: rest, Audit: rest}
	server.Handler().ServeHTTP(httptest.NewRecorder(), request)
	if b.by != "of-admin (ann)" || len(rest.audit) != 1 || rest.audit[0].By != "ann" {
		t.Errorf("the author is %q, and the audit log has %+v", b.by, rest.audit)
	}
}
