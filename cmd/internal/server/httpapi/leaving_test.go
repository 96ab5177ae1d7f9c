package httpapi

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// leaving is a node that loses leadership during each request.
type leaving struct {
	*recorder
	api.StatusService
	api.SpecService
	leads     bool
	hasLeader bool // whether another node becomes the leader
}

func (l *leaving) backend() api.Backend {
	return api.Backend{Status: l, Events: l, Spec: l, Failover: l}
}

func (l *leaving) Leads() bool { return l.leads }

func (l *leaving) StillLeads() bool { return l.leads }

func (l *leaving) Forward(w http.ResponseWriter, _ *http.Request) bool {
	if l.hasLeader {
		_, _ = io.WriteString(w, "from the next leader")
	}
	return l.hasLeader
}

func (l *leaving) Status(context.Context) (status.Status, error) {
	l.leads = false
	return status.Status{Cluster: "the local view"}, nil
}

func (l *leaving) Nodes(context.Context) ([]api.NodeInfo, error) {
	l.leads = false
	return nil, nil
}

func (l *leaving) Events(context.Context, uint64, int, time.Duration) (api.EventsResponse, error) {
	l.leads = false
	return api.EventsResponse{}, nil
}

func (l *leaving) Plan(context.Context, api.PlanRequest) (api.PlanResponse, error) {
	l.leads = false
	return api.PlanResponse{}, nil
}

func (l *leaving) Apply(_ context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	l.leads = false
	if r.Base == nil {
		return api.ApplyResponse{}, nil
	}
	return api.ApplyResponse{}, api.Errorf(http.StatusPreconditionFailed, "the plan is stale")
}

func TestAPreviousLeaderReturnsNoStaleResults(t *testing.T) {
	for _, rule := range []struct {
		name, method, path, body string
		hasLeader                bool
		status                   int
		wantText                 string
	}{
		{"the next leader reports the nodes", "GET", "/nodes", "", true, http.StatusOK, "from the next leader"},
		{"there is no next leader", "GET", "/nodes", "", false, http.StatusMisdirectedRequest, "retry it"},
		{"the next leader reports the status", "GET", "/status", "", true, http.StatusOK, "from the next leader"},
		{"the status is served locally without a leader", "GET", "/status", "", false, http.StatusOK, "the local view"},
		{"every node has the events", "GET", "/events?wait=1s", "", false, http.StatusOK, ""},
		{"a plan must be retried", "POST", "/plan", "{}", true, http.StatusMisdirectedRequest, "retry it"},
		{"an accepted spec remains accepted", "POST", "/apply", "{}", true, http.StatusOK, ""},
		{"a rejection is discarded", "POST", "/apply", `{"base":{}}`, true, http.StatusMisdirectedRequest, "retry it"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			l := &leaving{recorder: &recorder{}, leads: true, hasLeader: rule.hasLeader}
			request := httptest.NewRequestWithContext(t.Context(), rule.method, api.Prefix+rule.path, strings.NewReader(rule.body))
			request.Header.Set("Authorization", "Bearer t0ken")
			request.Header.Set("Content-Type", "application/json")
			resp := httptest.NewRecorder()
			(&Server{Backend: l.backend(), Access: l, Forward: l, Audit: l}).Handler().ServeHTTP(resp, request)
			if resp.Code != rule.status || !strings.Contains(resp.Body.String(), rule.wantText) {
				t.Errorf("HTTP %d: %s", resp.Code, resp.Body)
			}
		})
	}
}

func TestARequestForwardedToAPreviousLeaderIsRetried(t *testing.T) {
	for client, want := range map[string]int{"": http.StatusServiceUnavailable, "10.0.0.9:4711": http.StatusMisdirectedRequest} {
		l := &leaving{recorder: &recorder{}}
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, api.Prefix+"/apply", strings.NewReader("{}"))
		request.Header.Set("Authorization", "Bearer t0ken")
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set(api.ClientHeader, client)
		resp := httptest.NewRecorder()
		(&Server{Backend: l.backend(), Access: l, Forward: l, Audit: l}).Handler().ServeHTTP(resp, request)
		if resp.Code != want {
			t.Errorf("forwarded for %q: HTTP %d: %s", client, resp.Code, resp.Body)
		}
	}
}

// elected is a node that becomes the leader while it waits for one, and has the nodes' reports once Leads returns true.
type elected struct {
	*recorder
	api.StatusService
	leads, informed bool
}

func (e *elected) Leads() bool {
	e.informed = e.leads
	return e.leads
}

func (e *elected) StillLeads() bool { return e.informed }

func (e *elected) Forward(http.ResponseWriter, *http.Request) bool {
	e.leads = true
	return false
}

func (e *elected) Status(context.Context) (status.Status, error) {
	return status.Status{Cluster: fmt.Sprint("informed: ", e.informed)}, nil
}

func TestANewLeaderWaitsForReportsBeforeItReturnsTheStatus(t *testing.T) {
	e := &elected{recorder: &recorder{}}
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, api.Prefix+"/status", nil)
	request.Header.Set("Authorization", "Bearer t0ken")
	resp := httptest.NewRecorder()
	(&Server{Backend: api.Backend{Status: e}, Access: e, Forward: e, Audit: e}).Handler().ServeHTTP(resp, request)
	if !strings.Contains(resp.Body.String(), "informed: true") {
		t.Errorf("HTTP %d: %s", resp.Code, resp.Body)
	}
}
