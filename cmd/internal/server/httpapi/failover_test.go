package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi/backendtest"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// recorder is a backend that records failover requests. It also implements the other dependencies of a Server.
type recorder struct {
	calls []string
	audit []api.AuditEntry
	// follows simulates a follower that becomes the leader just as it tries to forward a request.
	follows bool
}

func (r *recorder) Preflight(_ context.Context, cause state.FailoverKind, f api.FailoverRequest) (dryrun.Preview, error) {
	r.calls = append(r.calls, fmt.Sprintf("preflight %s %s %t", cause, f.To, f.AcceptLoss))
	return dryrun.Preview{Kind: cause, Term: 4, To: "b", At: f.At}, nil
}

func (r *recorder) Failover(_ context.Context, cause state.FailoverKind, f api.FailoverRequest) (api.FailoverResponse, error) {
	r.calls = append(r.calls, fmt.Sprintf("%s %s %t %s", cause, f.To, f.AcceptLoss, f.By))
	if f.Term != nil && *f.Term != 4 {
		return api.FailoverResponse{}, api.Errorf(http.StatusConflict, "term %d has ended", *f.Term)
	}
	return api.FailoverResponse{Term: 5, OldPrimary: "a", Target: "b", Event: 40}, nil
}

func (r *recorder) CancelSwitchover(_ context.Context, c api.CancelSwitchoverRequest) (api.CancelSwitchoverResponse, error) {
	r.calls = append(r.calls, "cancel "+c.By)
	return api.CancelSwitchoverResponse{Scheduled: state.ScheduledSwitchover{By: "bob"}}, nil
}

func (r *recorder) Decision(_ context.Context, event uint64) (api.DecisionResponse, error) {
	r.calls = append(r.calls, fmt.Sprintf("decision %d", event))
	return api.DecisionResponse{DecisionRecord: state.DecisionRecord{Event: 41, Decision: state.Decision{Chosen: "b"}}, Began: &state.Event{Seq: 40}}, nil
}

func (r *recorder) HolderOf(secret string) (access.Holder, error) {
	switch role := access.Role(secret); role {
	case "t0ken":
		return access.Holder{Token: "admin.token", Role: api.Admin}, nil
	case "expired":
		return access.Holder{Token: "ci"}, errors.New("token ci has expired")
	case api.Viewer, api.Operator, api.Admin:
		return access.Holder{Token: "of-" + secret, Role: role}, nil
	}
	return access.Holder{}, access.ErrUnknown
}

func (r *recorder) Leads() bool { return !r.follows }

func (r *recorder) StillLeads() bool { return !r.follows }

func (r *recorder) Audit(e api.AuditEntry) { r.audit = append(r.audit, e) }

func (r *recorder) Forward(http.ResponseWriter, *http.Request) bool {
	r.follows = false
	return false
}

func serve(t *testing.T) (*recorder, *httptest.Server, *api.Client) {
	t.Helper()
	r := &recorder{}
	backend := api.Backend{Failover: r, Spec: &backendtest.Methods{}}
	s := httptest.NewServer((&Server{Backend: backend, Access: r, Forward: r, Audit: r}).Handler())
	t.Cleanup(s.Close)
	client, err := api.NewClient(api.ClientConfig{Addrs: []string{s.URL}, Token: "t0ken"})
	if err != nil {
		t.Fatal(err)
	}
	return r, s, client
}

func TestFailoverOverTheNetwork(t *testing.T) {
	ctx := t.Context()
	r, _, client := serve(t)
	if p, err := client.Preflight(ctx, state.KindFailover, api.FailoverRequest{To: "b", AcceptLoss: true}); err != nil || p.To != "b" || p.Term != 4 {
		t.Errorf("Preflight: unexpected result %+v, %v", p, err)
	}
	resp, err := client.Failover(ctx, state.KindSwitchover, api.FailoverRequest{To: "b", By: "ann"})
	if err != nil || resp.Term != 5 || resp.Event != 40 {
		t.Errorf("Failover = %+v, %v; want term 5 and event 40", resp, err)
	}
	at := time.Date(2026, 1, 31, 3, 0, 0, 0, time.UTC)
	if p, err := client.Preflight(ctx, state.KindSwitchover, api.FailoverRequest{At: at}); err != nil || !p.At.Equal(at) {
		t.Errorf("Preflight: unexpected result %+v, %v", p, err)
	}
	if c, err := api.CancelSwitchoverRoute.Call(ctx, client, api.CancelSwitchoverRequest{By: "ann"}); err != nil || c.Scheduled.By != "bob" {
		t.Errorf("CancelSwitchover = %+v, %v; want the switchover scheduled by bob", c, err)
	}
	if v, err := client.Decision(ctx, 0); err != nil || v.Event != 41 || v.Began == nil || v.Began.Seq != 40 {
		t.Errorf("Decision = %+v, %v; want event 41 of the failover that began with event 40", v, err)
	}
	if _, err := client.Decision(ctx, 41); err != nil {
		t.Error(err)
	}
	want := []string{"preflight failover b true", "switchover b false admin.token (ann)", "preflight switchover  false", "cancel admin.token (ann)", "decision 0", "decision 41"}
	if diff := cmp.Diff(want, r.calls); diff != "" {
		t.Error(diff)
	}
	if len(r.audit) != 2 || r.audit[1].Path != api.Prefix+"/switchover/cancel" || r.audit[0].Path != api.Prefix+"/switchover" || r.audit[0].Status != http.StatusOK || r.audit[0].Who != "admin.token" || r.audit[0].By != "ann" {
		t.Errorf("audited: %+v", r.audit)
	}
}

func TestNewLeaderServesTheRequestItself(t *testing.T) {
	r, _, client := serve(t)
	r.follows = true
	if _, err := client.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{}); err != nil || len(r.calls) != 1 {
		t.Errorf("requests %q, %v", r.calls, err)
	}
}

func TestInvalidFailoverRequestsAreRejected(t *testing.T) {
	for _, rule := range []struct {
		name, method, path, body string
		status                   int
		wantText                 string
		calls                    int
	}{
		{"a time that is not in RFC 3339", "POST", "/switchover", `{"at":"03:00"}`, http.StatusBadRequest, "parsing time", 0},
		{"a time of a preflight that is not in RFC 3339", "GET", "/preflight/switchover?at=03:00", "", http.StatusBadRequest, "RFC 3339", 0},
		{"a scheduled failover", "POST", "/failover", `{"at":"2026-01-31T03:00:00Z"}`, http.StatusBadRequest, "only a switchover", 0},
		{"a scheduled switchover with data loss", "POST", "/switchover", `{"at":"2026-01-31T03:00:00Z","accept_data_loss":true}`, http.StatusBadRequest, "loses no data", 0},
		{"an unknown field", "POST", "/failover", `{"tp":"b"}`, http.StatusBadRequest, "unknown field", 0},
		{"an outdated term", "POST", "/failover", `{"term":3}`, http.StatusConflict, "term 3 has ended", 1},
		{"a preflight of an unknown kind", "GET", "/preflight/restart", "", http.StatusNotFound, `unknown preflight "restart"`, 0},
		{"an invalid Boolean", "GET", "/preflight/failover?accept_data_loss=maybe", "", http.StatusBadRequest, "true or false", 0},
		{"an event that is not a number", "GET", "/decisions/last", "", http.StatusBadRequest, "or latest", 0},
		{"event zero", "GET", "/decisions/0", "", http.StatusBadRequest, "or latest", 0},
	} {
		t.Run(rule.name, func(t *testing.T) {
			r, s, _ := serve(t)
			request, err := http.NewRequestWithContext(t.Context(), rule.method, s.URL+api.Prefix+rule.path, strings.NewReader(rule.body))
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Authorization", "Bearer t0ken")
			response, err := s.Client().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			var envelope api.Envelope
			if err := json.NewDecoder(response.Body).Decode(&envelope); err != nil {
				t.Fatal(err)
			}
			if response.StatusCode != rule.status || !strings.Contains(envelope.Message, rule.wantText) || len(r.calls) != rule.calls {
				t.Errorf("HTTP %d: %s; requests %q", response.StatusCode, envelope.Message, r.calls)
			}
		})
	}
}

func TestAuditNamesTheClientOfAForwardedRequest(t *testing.T) {
	r, s, _ := serve(t)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL+api.Prefix+"/failover", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer t0ken")
	request.Header.Set(api.ClientHeader, "10.0.0.99:4711")
	response, err := s.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if len(r.audit) != 1 || r.audit[0].Client != "10.0.0.99:4711" || !strings.HasPrefix(r.audit[0].Remote, "127.0.0.1:") {
		t.Errorf("audited: %+v", r.audit)
	}
}

func TestFailoverNeedsAToken(t *testing.T) {
	r, s, _ := serve(t)
	for _, call := range []string{"POST /failover", "POST /switchover", "POST /switchover/cancel", "GET /preflight/failover", "GET /decisions/latest"} {
		method, path, _ := strings.Cut(call, " ")
		request, err := http.NewRequestWithContext(t.Context(), method, s.URL+api.Prefix+path, strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		response, err := s.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusUnauthorized || len(r.calls) != 0 {
			t.Errorf("%s: HTTP %d, requests %q", call, response.StatusCode, r.calls)
		}
	}
}

func TestEveryResponseIsACompleteEnvelope(t *testing.T) {
	_, s, _ := serve(t)
	for _, path := range []string{"/decisions/latest", "/decisions/none", "/nowhere"} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL+api.Prefix+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer t0ken")
		response, err := s.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		var got map[string]any
		if err := json.NewDecoder(response.Body).Decode(&got); err != nil {
			t.Fatal(err)
		}
		want := []string{"code", "data", "message", "success", "timestamp"}
		if diff := cmp.Diff(want, slices.Sorted(maps.Keys(got))); diff != "" {
			t.Errorf("GET %s: HTTP %d (-want +got):\n%s", path, response.StatusCode, diff)
		}
	}
}
