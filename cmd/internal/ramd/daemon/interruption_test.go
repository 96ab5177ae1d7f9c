package daemon

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// appliedMembership returns a membership whose applied spec has an api block. It responds to every client request with
// status 200.
func appliedMembership() *membership {
	s := spec.NewCluster("demo")
	s.API = &spec.API{Allow: []string{"10.0.0.0/8"}}
	fsm := statestore.NewFSM()
	fsm.Set(&state.Record{Spec: s})
	return &membership{
		store: statestore.New(fsm, nil), ended: make(chan struct{}),
		apiHandler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
	}
}

func TestRequestsAfterARestartWaitForTheAppliedRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &Daemon{}
		d.start.Spec = spec.NewCluster("demo") // an older file, without an api block
		d.interrupted.Store(&interruption{began: time.Now()})
		time.AfterFunc(2*interruptionTimeout, func() { d.membership.Store(appliedMembership()) })
		if got := d.requestRules(t.Context()).Allow; len(got) != 1 {
			t.Errorf("the first request is checked against the rules %v", got)
		}
		d.membership.Store(nil)
		d.interrupted.Store(nil)
		begin := time.Now()
		if d.requestRules(t.Context()); time.Since(begin) != 0 {
			t.Error("a ramd that has never been a member delays requests")
		}
	})
}

// The client of a ramd that does not know its token reports that the cluster was rebuilt.
func TestHandshakeAfterARestartWaitsForTheTokens(t *testing.T) {
	hash := access.HashOf("secret")
	ca, err := transport.CAIDOf(hash)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := peer.OpenIdentity(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if err := identity.Set(peer.Identity{PeerToken: peer.NewSecret()}); err != nil {
		t.Fatal(err)
	}
	d := &Daemon{}
	d.start.Spec, d.start.Node.Name = spec.NewCluster("demo"), "a"
	d.identity.Store(identity)
	d.interrupted.Store(&interruption{began: time.Now()})
	d.setUpCredentials(t.Context())

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Listener = d.credentials.WithTLS(server.Listener, nil)
	server.Start()
	defer server.Close()

	fsm := statestore.NewFSM()
	fsm.Set(&state.Record{Spec: d.start.Spec, Tokens: access.Tokens{{Name: "ann", Secret: access.Secret{Hash: hash, CAID: ca}}}})
	time.AfterFunc(200*time.Millisecond, func() { d.membership.Store(&membership{store: statestore.New(fsm, nil)}) })

	scheme, withToken := transport.ForToken(transport.JoinToken("secret", ca))
	defer withToken.CloseIdleConnections()
	resp, err := (&http.Client{Transport: withToken}).Get(scheme + "://" + server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}

func TestRequestsWhileTheMembershipIsReplaced(t *testing.T) {
	const check, status = "/primary", "/api/v1/status"
	for name, test := range map[string]struct {
		end      error
		opened   time.Duration // the time until the next membership
		path     string
		want     int
		text     string
		after    time.Duration
		hasRules bool
	}{
		"a health check waits while Raft is reopened":                {errOldTimeouts, time.Second, check, 200, "", time.Second, true},
		"a request with a token waits too":                           {errOldTimeouts, time.Second, status, 200, "", time.Second, true},
		"a health check times out":                                   {errOldTimeouts, time.Minute, check, 503, "", interruptionTimeout, true},
		"a request that times out does not report a missing cluster": {errOldTimeouts, time.Minute, status, 503, "this ramd is starting", interruptionTimeout, true},
		"a removed node responds to health checks immediately":       {errRemoved, time.Minute, check, 503, "", 0, false},
		"a node that was removed has no cluster":                     {errRemoved, time.Minute, status, 503, "has not been formed", 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &Daemon{}
				d.start.Spec = spec.NewCluster("demo")
				m := appliedMembership()
				d.membership.Store(m)
				d.endMembership(m, test.end)
				begin := time.Now()
				opened := time.AfterFunc(test.opened, func() { d.membership.Store(appliedMembership()) })
				defer opened.Stop()
				if got := len(d.clientRules().Allow) == 1; got != test.hasRules {
					t.Errorf("the applied rules are in effect: %v, want %v", got, test.hasRules)
				}
				resp := httptest.NewRecorder()
				d.requestHandler().ServeHTTP(resp, httptest.NewRequestWithContext(t.Context(), http.MethodGet, test.path, nil))
				if resp.Code != test.want || !strings.Contains(resp.Body.String(), test.text) {
					t.Errorf("%s returned %d, %s", test.path, resp.Code, resp.Body)
				}
				if took := time.Since(begin).Round(100 * time.Millisecond); took != test.after {
					t.Errorf("the response came after %v, want %v", took, test.after)
				}
			})
		})
	}
}

// A previous membership receives no further events.
func TestWaitingForEventsEndsWithTheMembership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, m := &Daemon{}, appliedMembership()
		d.membership.Store(m)
		time.AfterFunc(time.Second, func() { d.endMembership(m, errOldTimeouts) })
		begin := time.Now()
		m.operator = operator.New(operator.Config{Store: m.store})
		b := d.backend(m, nil, nil).Events
		if _, err := b.Events(t.Context(), 0, 0, time.Minute); !errors.Is(err, peer.ErrStarting) || time.Since(begin) != time.Second {
			t.Errorf("the result after %v is %v", time.Since(begin), err)
		}
	})
}
