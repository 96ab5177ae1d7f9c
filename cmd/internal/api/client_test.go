package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// hosts is a transport that simulates several ramds, keyed by host:port. It records which hosts received requests. A
// host with a nil response hangs.
type hosts struct {
	responses map[string]func() (*http.Response, error)
	requested []string
}

func (h *hosts) RoundTrip(r *http.Request) (*http.Response, error) {
	h.requested = append(h.requested, r.URL.Host)
	if resp := h.responses[r.URL.Host]; resp != nil {
		return resp()
	}
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func respond(status int, data any, message string) func() (*http.Response, error) {
	return func() (*http.Response, error) {
		text, err := json.Marshal(data)
		if err != nil {
			return nil, err
		}
		envelope, err := json.Marshal(Envelope{Success: status < 300, Data: text, Message: message, Timestamp: time.Unix(1, 0)})
		if err != nil {
			return nil, err
		}
		return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(string(envelope)))}, nil
	}
}

func fails(err error) func() (*http.Response, error) {
	return func() (*http.Response, error) { return nil, err }
}

var (
	connectionRefused = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	connectionReset   = &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
)

const (
	hostA = "10.0.0.11:8080"
	hostB = "10.0.0.12:8080"
)

func twoHosts(a, b func() (*http.Response, error)) *hosts {
	return &hosts{responses: map[string]func() (*http.Response, error){hostA: a, hostB: b}}
}

func (h *hosts) client(t *testing.T, timeout time.Duration) *Client {
	t.Helper()
	c, err := NewClient(ClientConfig{Addrs: []string{hostA, hostB}, Token: "t", RetryFor: timeout, Transport: h})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestClientRetriesOnlyWhenSafe(t *testing.T) {
	ok := respond(200, RunStarted{Run: 1}, "")
	noLeader := respond(503, nil, "there is no leader")
	read := func(c *Client) error { _, err := StatusRoute.Call(context.Background(), c); return err }
	write := func(c *Client) error { _, err := ApplyRoute.Call(context.Background(), c, ApplyRequest{}); return err }
	cases := map[string]struct {
		a, b      func() (*http.Response, error)
		do        func(*Client) error
		requested []string
		is        error
		wantText  string
	}{
		"a read is retried after a refused connection": {fails(connectionRefused), ok, read, []string{hostA, hostB}, nil, ""},
		"a read is retried after a broken connection":  {fails(connectionReset), ok, read, []string{hostA, hostB}, nil, ""},
		"a read is retried if there is no leader":      {noLeader, ok, read, []string{hostA, hostB}, nil, ""},
		"a write is retried if it was not sent":        {fails(connectionRefused), ok, write, []string{hostA, hostB}, nil, ""},
		"a write that may have arrived is not retried": {fails(connectionReset), ok, write, []string{hostA}, ErrUnreachable, "may have been accepted"},
		"a write is not retried without a leader":      {noLeader, ok, write, []string{hostA}, ErrUnavailable, "there is no leader"},
		"a rejection is not retried":                   {respond(409, nil, "stale"), ok, read, []string{hostA}, ErrConflict, "stale"},
		"a wrong token is not retried":                 {respond(401, nil, "invalid token"), ok, read, []string{hostA}, ErrUnauthorized, "invalid token"},
		"a not-found error is not retried":             {respond(404, nil, "no run 9"), ok, read, []string{hostA}, ErrNotFound, "no run 9"},
		"the error names every address if none responds": {
			fails(connectionRefused), fails(connectionReset), read,
			[]string{hostA, hostB},
			ErrUnreachable, "10.0.0.11:8080: connection refused; 10.0.0.12:8080: connection reset by peer",
		},
		"no leader is reported rather than no response": {noLeader, fails(connectionRefused), read, []string{hostA, hostB}, ErrUnavailable, "there is no leader"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			h := twoHosts(c.a, c.b)
			err := c.do(h.client(t, 0))
			if diff := cmp.Diff(c.requested, h.requested); diff != "" {
				t.Error(diff)
			}
			if c.is == nil && err != nil {
				t.Fatal(err)
			}
			if c.is != nil && (!errors.Is(err, c.is) || !strings.Contains(err.Error(), c.wantText)) {
				t.Errorf("%v, want %v with %q", err, c.is, c.wantText)
			}
		})
	}
}

func TestClientReloadsARotatedToken(t *testing.T) {
	h, token := twoHosts(respond(401, nil, "invalid token"), respond(200, nil, "")), "t"
	c := h.client(t, 0)
	c.config.CurrentToken = func() (string, error) { return token, nil }
	if _, err := StatusRoute.Call(t.Context(), c); !errors.Is(err, ErrUnauthorized) {
		t.Errorf("with a wrong token: got %v, want ErrUnauthorized", err)
	}
	token, h.responses[hostA] = "new", func() (*http.Response, error) {
		if c.auth.token == "new" {
			return respond(200, nil, "")()
		}
		return respond(401, nil, "invalid token")()
	}
	if _, err := ApplyRoute.Call(t.Context(), c, ApplyRequest{}); err != nil {
		t.Errorf("when the token was replaced: %v", err)
	}
}

func TestUnreachableErrorGroupsAddresses(t *testing.T) {
	untrusted := fails(&transport.AuthenticationError{Wanted: "a ramd of the cluster", Err: errors.New("it has no certificate")})
	_, err := StatusRoute.Call(t.Context(), twoHosts(untrusted, untrusted).client(t, 0))
	want := "could not reach any ramd of this cluster (10.0.0.11:8080, 10.0.0.12:8080: could not verify that the server is a ramd of the cluster: it has no certificate)"
	if err == nil || err.Error() != want {
		t.Errorf("%v\nwant %s", err, want)
	}
}

func TestClientPrefersTheAddressThatResponded(t *testing.T) {
	h := twoHosts(fails(connectionRefused), respond(200, nil, ""))
	c := h.client(t, 0)
	for range 3 {
		if _, err := StatusRoute.Call(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff([]string{hostA, hostB, hostB, hostB}, h.requested); diff != "" {
		t.Error(diff)
	}
}

func TestClientRetriesAWriteWhileLeadershipChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		moving := func() (*http.Response, error) {
			switch {
			case time.Since(begin) < time.Second/2:
				return respond(429, nil, "too many requests")()
			case time.Since(begin) < time.Second:
				return respond(421, nil, "leadership is changing")()
			}
			return respond(200, nil, "")()
		}
		_, err := ApplyRoute.Call(t.Context(), twoHosts(moving, fails(connectionRefused)).client(t, 3*time.Second), ApplyRequest{})
		if err != nil || time.Since(begin) < time.Second {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
	})
}

func TestClientRetriesASlowRequestDuringWhichLeadershipChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		slow := func() (*http.Response, error) {
			if time.Since(begin) == 0 {
				time.Sleep(5 * time.Second)
				return respond(421, nil, "leadership is changing")()
			}
			return respond(200, nil, "")()
		}
		_, err := ApplyRoute.Call(t.Context(), twoHosts(slow, fails(connectionRefused)).client(t, 3*time.Second), ApplyRequest{})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestClientRetriesOnlyWhileThereIsNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		leaderless := func() (*http.Response, error) {
			if time.Since(begin) < time.Second {
				return respond(503, nil, "there is no leader")()
			}
			return respond(200, status.Status{Cluster: "demo"}, "")()
		}
		status, err := StatusRoute.Call(t.Context(), twoHosts(leaderless, fails(connectionRefused)).client(t, 3*time.Second))
		if err != nil || status.Cluster != "demo" || time.Since(begin) < time.Second {
			t.Errorf("%+v, %v after %s", status, err, time.Since(begin))
		}

		begin = time.Now()
		never := respond(503, nil, "there is no quorum")
		if _, err = StatusRoute.Call(t.Context(), twoHosts(never, never).client(t, 3*time.Second)); !errors.Is(err, ErrUnavailable) || time.Since(begin) < 3*time.Second {
			t.Errorf("%v after %s", err, time.Since(begin))
		}

		begin = time.Now()
		unreachable := fails(connectionRefused)
		if _, err = StatusRoute.Call(t.Context(), twoHosts(unreachable, unreachable).client(t, 3*time.Second)); !errors.Is(err, ErrUnreachable) || time.Since(begin) != 0 {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
	})
}

func TestClientRejectsResponsesFromOtherServers(t *testing.T) {
	page := func() (*http.Response, error) {
		return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader("<html>hello</html>"))}, nil
	}
	_, err := StatusRoute.Call(t.Context(), twoHosts(page, page).client(t, 0))
	if err == nil || !strings.Contains(err.Error(), "is not from ramd (HTTP 200): check --addr") {
		t.Error(err)
	}
}

func TestClientNeedsAnAddress(t *testing.T) {
	if _, err := NewClient(ClientConfig{}); err == nil {
		t.Error("NewClient accepted an empty list of addresses")
	}
}

// The method, path, token and body of a request arrive unchanged over a real connection.
func TestRequestsOverTheNetwork(t *testing.T) {
	var seen []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		seen = append(seen, strings.TrimSpace(fmt.Sprintf("%s %s %s %s", r.Method, r.URL, r.Header.Get("Authorization"), body)))
		response, err := respond(200, RunStarted{Run: 7}, "")()
		if err != nil {
			t.Error(err)
		}
		if _, err := io.Copy(w, response.Body); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	c, err := NewClient(ClientConfig{Addrs: []string{server.URL}, Token: "s3cret"})
	if err != nil {
		t.Fatal(err)
	}
	started, err := RestartRoute.Call(t.Context(), c, NodesRequest{Nodes: []string{"b"}, By: "ann"})
	if err != nil || started.Run != 7 {
		t.Errorf("%+v, %v", started, err)
	}
	if _, err := c.EventsAfter(t.Context(), 5, 10, time.Second); err != nil {
		t.Error(err)
	}
	want := []string{
		`POST /api/v1/restart Bearer s3cret {"nodes":["b"],"by":"ann"}`,
		`GET /api/v1/events?after=5&limit=10&wait=1s Bearer s3cret`,
	}
	if diff := cmp.Diff(want, seen); diff != "" {
		t.Error(diff)
	}
}

// The client tries the next address if a host accepts the connection and never responds.
func TestClientSkipsAHostThatHangs(t *testing.T) {
	hang := make(chan struct{})
	hung := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-hang }))
	defer hung.Close()
	defer close(hang)
	synctest.Test(t, func(t *testing.T) {
		h := twoHosts(nil, respond(200, status.Status{Cluster: "demo"}, ""))
		if got, err := StatusRoute.Call(t.Context(), h.client(t, 0)); err != nil || got.Cluster != "demo" {
			t.Errorf("%+v, %v", got, err)
		}
	})
	c, err := NewClient(ClientConfig{Addrs: []string{hung.URL}, AttemptTimeout: 100 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := StatusRoute.Call(t.Context(), c); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "timed out") {
		t.Error(err)
	}
}

// A client that is older than ramd ignores new fields, except in a spec, which it may send back.
func TestClientRejectsOnlyUnknownAttributesOfASpec(t *testing.T) {
	getSpec := func(c *Client) error { _, err := SpecRoute.Call(t.Context(), c); return err }
	getRevision := func(c *Client) error { _, err := RevisionRoute.Call(t.Context(), c, 1); return err }
	getPlan := func(c *Client) error { _, err := PlanRoute.Call(t.Context(), c, PlanRequest{}); return err }
	const newer = `{"name": "orders", "nodes": [{"name": "a", "future": 1}]}`
	for _, test := range []struct {
		request  func(*Client) error
		data     string
		rejected bool
	}{
		{getSpec, `{"spec": ` + newer + `}`, true},
		{getSpec, `{"spec": null, "waiting": {"spec": ` + newer + `}}`, true},
		{getRevision, `{"spec": ` + newer + `}`, true},
		{getPlan, `{"spec": ` + newer + `}`, true},
		{getSpec, `{"spec": {"name": "orders"}, "future": 1}`, false},
		{getPlan, `{"spec": null, "plan": {"future": 1}}`, false},
	} {
		network := &hosts{responses: map[string]func() (*http.Response, error){
			hostA: respond(http.StatusOK, json.RawMessage(test.data), ""),
		}}
		c, err := NewClient(ClientConfig{Addrs: []string{hostA}, Transport: network})
		if err != nil {
			t.Fatal(err)
		}
		if err := test.request(c); (err != nil) != test.rejected || err != nil && !strings.Contains(err.Error(), `"future"`) {
			t.Errorf("%s: %v", test.data, err)
		}
	}
}
