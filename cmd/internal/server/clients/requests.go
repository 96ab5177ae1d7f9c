// Package clients enforces the api block of the spec: allowed addresses, rate limits and connection limits. Cluster
// members and local clients are exempt, so that no spec can lock them out.
package clients

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/cmd/internal/server/page"
	"github.com/ramhq/ram/spec"
)

// The burst and the refill interval for invalid tokens from one address. They are generous enough that a monitoring
// system with an old token does not lock out users behind the same address.
const (
	wrongTokens        = 50
	wrongTokenInterval = time.Second
)

// maxClients limits the tracked addresses, of which an attacker can have many.
const maxClients = 4096

// Limits filters and rate-limits requests. It is safe for concurrent use.
type Limits struct {
	rules func(context.Context) spec.API // returns the current rules
	// rejected counts rejected requests by reason.
	rejected [reasons]atomic.Uint64

	mu      sync.Mutex // guards clients
	clients map[netip.Prefix]*client
}

// Reason is the reason for rejecting a request.
type Reason int

// Reasons for rejecting a request. They index the result of Limits.Rejected.
const (
	ByAddress Reason = iota // the allow or block list
	ByRate
	ByWrongTokens

	reasons
)

// String returns the reason as a metric label.
func (r Reason) String() string { return [...]string{"address", "rate", "wrong_tokens"}[r] }

// client holds the rate limiters of one address.
type client struct{ requests, wrongTokens *rate.Limiter }

// NewLimits returns limits that call rules for each request.
func NewLimits(rules func(context.Context) spec.API) *Limits {
	return &Limits{rules: rules, clients: map[netip.Prefix]*client{}}
}

// Rejected returns the number of requests rejected since ramd started, indexed by Reason.
func (l *Limits) Rejected() []uint64 {
	counts := make([]uint64, reasons)
	for i := range counts {
		counts[i] = l.rejected[i].Load()
	}
	return counts
}

// Handler passes permitted requests to next. Peer requests are accepted from any address, because a node that has not
// joined yet, or was removed while it was down, cannot authenticate here; package peer authorizes them. Unauthenticated
// peer endpoints are still rate-limited.
func (l *Limits) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := addressOf(r.RemoteAddr)
		if _, isMember := transport.CallerOf(r.Context()); isMember {
			// A member may be forwarding the request. The header then has the address of the client, for Warning.
			next.ServeHTTP(w, r.WithContext(withAddress(r.Context(), addressOf(r.Header.Get(api.ClientHeader)))))
			return
		}
		r = r.WithContext(withAddress(r.Context(), from))
		if strings.HasPrefix(r.URL.Path, peer.Prefix) && !peer.IsPublic(r.URL.Path) || IsLocal(r) {
			next.ServeHTTP(w, r)
			return
		}
		rules := l.rules(r.Context())
		if peer.IsPublic(r.URL.Path) {
			l.serveLimited(w, r, l.client(from, rules.RateLimit), next)
			return
		}
		if !rules.Permits(from) {
			l.reject(w, ByAddress, 0, api.Errorf(http.StatusForbidden,
				"the spec does not allow the address %s (api.allow and api.block): use another one, or connect from a node's host", from))
			return
		}
		if isHealthCheck(r) {
			// Health checks are not rate-limited, because a load balancer would take a rejection for a failure of the
			// node.
			next.ServeHTTP(w, r)
			return
		}
		if strings.HasPrefix(r.URL.Path, page.Prefix) {
			// A browser requests all files of the web interface at once, and does not retry one that is rejected.
			next.ServeHTTP(w, r)
			return
		}
		l.serveLimited(w, r, l.client(from, rules.RateLimit), next)
	})
}

// serveLimited passes a request to next unless its client is over a limit.
func (l *Limits) serveLimited(w http.ResponseWriter, r *http.Request, c *client, next http.Handler) {
	if !c.requests.Allow() {
		l.reject(w, ByRate, time.Second, api.Errorf(http.StatusTooManyRequests,
			"your address exceeds %v requests per second (api.rate_limit)", c.requests.Limit()))
		return
	}
	if !api.HasToken(r) {
		next.ServeHTTP(w, r)
		return
	}
	if left := c.wrongTokens.Tokens(); left < 1 {
		wait := time.Duration((1 - left) * float64(wrongTokenInterval))
		l.reject(w, ByWrongTokens, wait, api.Errorf(http.StatusTooManyRequests,
			"too many invalid tokens from your address: wait %d s, or connect from a node's host", seconds(wait)))
		return
	}
	next.ServeHTTP(&unauthorizedHook{ResponseWriter: w, unauthorized: func() {
		// Reserve also counts when the bucket is empty, so concurrent guesses lengthen the wait.
		c.wrongTokens.Reserve()
	}}, r)
}

// reject counts a rejection and responds with err. wait is the time until a retry can succeed; zero means never, and
// closes the connection.
func (l *Limits) reject(w http.ResponseWriter, reason Reason, wait time.Duration, err error) {
	l.rejected[reason].Add(1)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(seconds(wait)))
	} else {
		w.Header().Set("Connection", "close")
	}
	api.WriteError(w, err)
}

func seconds(d time.Duration) int { return int(math.Ceil(d.Seconds())) }

// client returns the rate limiters of an address.
func (l *Limits) client(addr netip.Addr, requests int) *client {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := network(addr)
	c, known := l.clients[key]
	if !known {
		l.evictClients()
		c = &client{
			requests:    rate.NewLimiter(rate.Limit(requests), requests),
			wrongTokens: rate.NewLimiter(rate.Every(wrongTokenInterval), wrongTokens),
		}
		l.clients[key] = c
	}
	if c.requests.Burst() != requests { // the spec has changed
		c.requests.SetLimit(rate.Limit(requests))
		c.requests.SetBurst(requests)
	}
	return c
}

// evictClients makes room for another client. It first drops clients with full buckets, which loses no state.
func (l *Limits) evictClients() {
	if len(l.clients) < maxClients {
		return
	}
	for key, c := range l.clients {
		if c.requests.Tokens() >= float64(c.requests.Burst()) && c.wrongTokens.Tokens() >= wrongTokens {
			delete(l.clients, key)
		}
	}
	if len(l.clients) > maxClients/2 {
		// Too few were idle. Dropping all of them bounds the memory, and avoids a scan for each new client.
		clear(l.clients)
	}
}

// network returns the prefix that counts as one client. An IPv6 client usually controls at least a /64.
func network(addr netip.Addr) netip.Prefix {
	if addr.Is4() {
		return netip.PrefixFrom(addr, 32)
	}
	return netip.PrefixFrom(addr, 64).Masked()
}

// addressOf returns the IP address of a host:port, or the zero value if it has none.
func addressOf(hostPort string) netip.Addr {
	addr, _ := netip.ParseAddrPort(hostPort)
	return addr.Addr().Unmap().WithZone("")
}

// IsLocal reports whether a request comes from this host.
func IsLocal(r *http.Request) bool {
	from := addressOf(r.RemoteAddr)
	if from.IsLoopback() {
		return true
	}
	to, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && from.IsValid() && addressOf(to.String()) == from
}

// isHealthCheck reports whether a request may be a health check: it is not for the API, the metrics, the files of the
// live page or Patroni's other paths.
func isHealthCheck(r *http.Request) bool {
	path := r.URL.Path
	if strings.HasPrefix(path, api.Root) || strings.HasPrefix(path, page.Prefix) {
		return false
	}
	return path != MetricsPath && !httpapi.IsPatroniPath(path)
}

// MetricsPath is the path of the metrics.
const MetricsPath = "/metrics"

// unauthorizedHook is a ResponseWriter that calls unauthorized when the response has status 401.
type unauthorizedHook struct {
	http.ResponseWriter
	unauthorized func()
}

// WriteHeader implements http.ResponseWriter.
func (w *unauthorizedHook) WriteHeader(status int) {
	if status == http.StatusUnauthorized {
		w.unauthorized()
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *unauthorizedHook) Unwrap() http.ResponseWriter { return w.ResponseWriter }

type addressKey struct{}

func withAddress(ctx context.Context, addr netip.Addr) context.Context {
	return context.WithValue(ctx, addressKey{}, addr)
}

// Warning returns a warning if applying the spec next would block the client that sent the request with this context.
// Otherwise it returns "".
func Warning(ctx context.Context, next *spec.Cluster) string {
	addr, _ := ctx.Value(addressKey{}).(netip.Addr)
	if !addr.IsValid() || addr.IsLoopback() || next.ClientRules().Permits(addr) {
		return ""
	}
	for _, n := range next.Nodes {
		if transport.IsHost(ctx, addr, n.Host) {
			return "" // that node still accepts the client
		}
	}
	return fmt.Sprintf("api: this spec blocks your own address, %s: after this change, run ramctrl from an allowed "+
		"address or on a node's host", addr)
}
