package clients

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/spec"
)

// site is a handler behind limits, on the host 10.0.0.11.
type site struct {
	rules   spec.API
	limits  *Limits
	handler http.Handler
}

func newSite(rules spec.API) *site {
	s := &site{rules: rules}
	s.limits = NewLimits(func(context.Context) spec.API { return s.rules })
	s.handler = s.limits.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if token := r.Header.Get("Authorization"); token != "" && token != "Bearer right" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	return s
}

// get returns the response to a request from an address.
func (s *site) get(from, path, token string) *http.Response {
	here := context.WithValue(context.Background(), http.LocalAddrContextKey, net.Addr(&net.TCPAddr{IP: net.IPv4(10, 0, 0, 11), Port: 8080}))
	r := httptest.NewRequestWithContext(here, http.MethodGet, path, nil)
	r.RemoteAddr = net.JoinHostPort(from, "4711")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, r)
	return w.Result()
}

const anyRequest = "/api/v1/status"

func TestOnlyAllowedAddressesAreServed(t *testing.T) {
	rules := spec.NewAPI()
	rules.Allow, rules.Block = []string{"10.1.0.0/16"}, []string{"10.1.66.0/24"}
	s := newSite(rules)
	for _, c := range []struct {
		rule, from, path string
		want             int
	}{
		{"allowed", "10.1.0.1", anyRequest, 200},
		{"not allowed", "10.2.0.1", anyRequest, 403},
		{"blocked", "10.1.66.1", anyRequest, 403},
		{"health checks are no exception", "10.2.0.1", "/primary", 403},
		{"metrics are no exception", "10.2.0.1", MetricsPath, 403},
		{"unknown paths are no exception", "10.2.0.1", "/x", 403},
		{"a health check of an allowed address", "10.1.0.1", "/primary", 200},
		{"the host itself", "10.0.0.11", anyRequest, 200},
		{"the host itself by IPv6", "::ffff:10.0.0.11", anyRequest, 200},
		{"the loopback interface", "127.0.0.1", anyRequest, 200},
		{"a ramd that has not authenticated yet", "10.2.0.1", peer.PathNodeInfo, 200},
	} {
		if got := s.get(c.from, c.path, ""); got.StatusCode != c.want {
			t.Errorf("%s: %d", c.rule, got.StatusCode)
		}
	}
	text, _ := io.ReadAll(s.get("10.2.0.1", anyRequest, "").Body)
	if !strings.Contains(string(text), "10.2.0.1") || !strings.Contains(string(text), "api.allow") {
		t.Errorf("the response does not name the setting to change: %s", text)
	}
	s.rules = spec.NewAPI()
	if got := s.get("10.2.0.1", anyRequest, ""); got.StatusCode != 200 {
		t.Errorf("the rules of the previous spec still apply: %d", got.StatusCode)
	}
	if got := s.limits.Rejected()[ByAddress]; got != 6 {
		t.Errorf("%d rejected requests are counted, want 6", got)
	}
}

// count sends simultaneous requests and counts the responses by status.
func (s *site) count(requests int, from, path, token string) map[int]int {
	statuses := map[int]int{}
	for range requests {
		statuses[s.get(from, path, token).StatusCode]++
	}
	return statuses
}

func TestRequestsAreRateLimitedByAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := spec.NewAPI()
		rules.RateLimit = 50
		s := newSite(rules)
		want := func(what string, got map[int]int, responded, rejected int) {
			t.Helper()
			if got[200] != responded || got[429] != rejected {
				t.Errorf("%s: %v, want %d and %d", what, got, responded, rejected)
			}
		}
		want("a burst", s.count(60, "10.1.0.1", anyRequest, ""), 50, 10)
		want("another address", s.count(60, "10.1.0.2", anyRequest, ""), 50, 10)
		if after := s.get("10.1.0.1", anyRequest, "").Header.Get("Retry-After"); after != "1" {
			t.Errorf("Retry-After is %q", after)
		}
		want("health checks", s.count(500, "10.1.0.1", "/primary", ""), 500, 0)
		want("files of the web interface", s.count(500, "10.1.0.1", "/page/main.js", ""), 500, 0)
		want("join requests", s.count(60, "10.1.0.3", peer.PathJoin, ""), 50, 10)
		want("requests of members", s.count(500, "10.1.0.3", peer.PathLease, ""), 500, 0)
		want("paths without a version", s.count(60, "10.1.0.4", "/api/cluster/status", ""), 50, 10)
		want("the host itself", s.count(500, "10.0.0.11", anyRequest, ""), 500, 0)
		time.Sleep(time.Second)
		want("a second later", s.count(60, "10.1.0.1", anyRequest, ""), 50, 10)
		want("IPv6", s.count(40, "2001:db8::1", anyRequest, ""), 40, 0)
		want("another address of the same IPv6 network", s.count(20, "2001:db8::2", anyRequest, ""), 10, 10)
		s.rules.RateLimit = 100
		s.get("10.1.0.1", anyRequest, "")
		time.Sleep(time.Second)
		want("with another spec", s.count(120, "10.1.0.1", anyRequest, ""), 100, 20)
	})
}

// The peak load from ramctrl and monitoring: five operators follow a failover from one address, with two requests every
// 50 ms, while others watch.
func TestDefaultsDoNotLimitNormalLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(spec.NewAPI())
		for range 20 * 60 {
			if got := s.count(2*5, "10.1.0.1", anyRequest, "right"); got[200] != 10 {
				t.Fatalf("responses by status: %v, want 10 with status 200", got)
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
}

func TestTokensCannotBeGuessed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(spec.NewAPI())
		if got := s.count(60, "10.1.0.1", anyRequest, "wrong"); got[401] != wrongTokens || got[429] != 60-wrongTokens {
			t.Errorf("a burst: %v", got)
		}
		rejected := s.get("10.1.0.1", anyRequest, "right")
		if wait, _ := strconv.Atoi(rejected.Header.Get("Retry-After")); rejected.StatusCode != 429 || wait != 1 {
			t.Errorf("further guesses reveal the right token: %d, after %d s", rejected.StatusCode, wait)
		}
		for what, got := range map[string]int{
			"another address": s.get("10.1.0.2", anyRequest, "right").StatusCode,
			"the host itself": s.count(100, "10.0.0.11", anyRequest, "wrong")[401] + 100,
			"a health check":  s.get("10.1.0.1", "/primary", "").StatusCode,
		} {
			if got != 200 {
				t.Errorf("%s: %d", what, got)
			}
		}
		responded := 0
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			responded += s.count(10, "10.1.0.1", anyRequest, "wrong")[401]
		}
		if responded < 9 || responded > 11 {
			t.Errorf("%d guesses were checked in 10 s, want about 10", responded)
		}
	})
}

func TestTrackedAddressesAreLimited(t *testing.T) {
	s := newSite(spec.NewAPI())
	for i := range 3 * maxClients {
		s.get(fmt.Sprintf("10.%d.%d.1", i/256, i%256), anyRequest, "wrong")
		if known := len(s.limits.clients); known > maxClients {
			t.Fatalf("%d addresses are tracked", known)
		}
	}
}

func TestOperatorIsWarnedOfASpecThatBlocksThem(t *testing.T) {
	next := spec.NewCluster("demo")
	node := spec.NewNode("a", 1)
	node.Host = "10.0.0.11"
	next.Nodes = []spec.Node{node}
	rules := spec.NewAPI()
	rules.Allow = []string{"10.1.0.0/16"}
	next.API = &rules
	for from, want := range map[string]bool{"10.1.0.1": false, "10.2.0.1": true, "10.0.0.11": false, "127.0.0.1": false} {
		warning := Warning(withAddress(t.Context(), netip.MustParseAddr(from)), next)
		if (warning != "") != want || want && !strings.Contains(warning, from) {
			t.Errorf("%s: %q", from, warning)
		}
	}
	if warning := Warning(t.Context(), next); warning != "" {
		t.Errorf("a warning without a request: %q", warning)
	}
}
