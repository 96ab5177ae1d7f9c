// Package conformance tests the responses of package httpapi against its OpenAPI document. The validator is a large
// library, so make test leaves this package to make test-integration.
package conformance

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/httpapi/backendtest"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/testscripts/openapi"
)

// leader is a Raft leader that accepts one token, and discards its audit log.
type leader struct{}

func (leader) Leads() bool                                     { return true }
func (leader) StillLeads() bool                                { return true }
func (leader) Forward(http.ResponseWriter, *http.Request) bool { return false }
func (leader) Audit(api.AuditEntry)                            {}

func (leader) HolderOf(secret string) (access.Holder, error) {
	if secret != "t0ken" {
		return access.Holder{}, access.ErrUnknown
	}
	return access.Holder{Token: "admin.token", Role: api.Admin}, nil
}

// Every documented request is sent to the server, once valid and in several invalid forms.
func TestResponsesMatchOpenAPI(t *testing.T) {
	r := leader{}
	metrics := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Type", "text/plain") }
	handler := (&httpapi.Server{
		Backend: new(backendtest.Methods).Backend(), Access: r, Forward: r, Audit: r, Metrics: metrics,
		Local: func() httpapi.LocalState { return httpapi.LocalState{} },
	}).Handler()
	document := httptest.NewRecorder()
	handler.ServeHTTP(document, httptest.NewRequest(http.MethodGet, api.Prefix+"/openapi.json", nil))
	requests, err := openapi.Requests(document.Body.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	tooLarge := strings.Repeat(" ", api.MaxBody+1)
	functions := map[string]string{} // paths by function name in generated clients, ignoring case and underscores
	for _, described := range requests {
		name := strings.ToLower(strings.ReplaceAll(described.OperationID, "_", ""))
		if other := functions[name]; other != "" {
			t.Errorf("%s and %s have the same name in generated clients: %s", described.Path, other, described.OperationID)
		}
		functions[name] = described.Path
		url := described.URL()
		query := func(method, body, contentType string) *httptest.ResponseRecorder {
			request := httptest.NewRequest(method, url, strings.NewReader(body))
			request.Header.Set("Authorization", "Bearer t0ken")
			if contentType != "" {
				request.Header.Set("Content-Type", contentType)
			}
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, request)
			return w
		}
		want := func(what string, w *httptest.ResponseRecorder, statuses ...int) {
			if !slices.Contains(statuses, w.Code) {
				t.Errorf("%s %s, %s: HTTP %d, want %v: %s", described.Method, described.Path, what, w.Code, statuses, w.Body)
			} else if err := described.Check(w.Code, w.Header(), w.Body.Bytes()); err != nil {
				t.Errorf("%s %s, %s: the response does not match its description: %v\n%s", described.Method, described.Path, what, err, w.Body)
			}
		}
		want("as described", query(described.Method, "", ""), http.StatusOK, http.StatusServiceUnavailable)
		if wrong := query(http.MethodPut, "", ""); wrong.Code != http.StatusMethodNotAllowed || !strings.Contains(wrong.Header().Get("Allow"), described.Method) {
			t.Errorf("PUT %s: HTTP %d, Allow %q, want %s among others", described.Path, wrong.Code, wrong.Header().Get("Allow"), described.Method)
		}
		if described.RequestBody != nil {
			want("JSON", query(described.Method, "{}", "application/json; charset=utf-8"), http.StatusOK)
			want("invalid JSON", query(described.Method, "{", "application/json"), http.StatusBadRequest)
			want("an unknown field", query(described.Method, `{"no_such_field": 1}`, "application/json"), http.StatusBadRequest)
			want("a form", query(described.Method, "a=1", "application/x-www-form-urlencoded"), http.StatusUnsupportedMediaType)
			want("a body that is too large", query(described.Method, tooLarge, "application/json"), http.StatusRequestEntityTooLarge)
		}
		url += map[bool]string{true: "&", false: "?"}[strings.Contains(url, "?")] + "no_such_parameter=1"
		if described.Security != nil {
			// Unauthenticated endpoints are for load balancers, monitors, Prometheus and Patroni clients, which may
			// send their own parameters.
			want("an unknown parameter", query(described.Method, "", ""), http.StatusOK, http.StatusServiceUnavailable)
			continue
		}
		rejected := query(described.Method, "", "")
		want("an unknown parameter", rejected, http.StatusBadRequest)
		if !strings.Contains(rejected.Body.String(), "no_such_parameter") {
			t.Errorf("%s %s does not name the unknown parameter: %s", described.Method, described.Path, rejected.Body)
		}
	}
}
