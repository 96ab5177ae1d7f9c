// Package clients applies the api block of the spec: which addresses ramd answers, how many requests they may send, and
// how many connections are open. The rules hold neither for the ramds of the cluster nor for programs on the same host,
// so that no spec can lock them out.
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

// An address may send so many wrong tokens at once, and then one a second. A monitoring system with an old token does
// not lock out who works behind the same address.
const (
	wrongTokens        = 50
	wrongTokenInterval = time.Second
)

// maxClients is how many addresses have limits of their own. Strangers can have a great number.
const maxClients = 4096

// Limits answers requests, or refuses them. Its methods may be called concurrently.
type Limits struct {
	rules func(context.Context) spec.API // those that are in force now
	// refused counts the requests that were refused, by reason.
	refused [reasons]atomic.Uint64

	mu      sync.Mutex // guards clients
	clients map[netip.Prefix]*client
}

// Reason is why a request was refused.
type Reason int

// The reasons. Their order is that of Limits.Refused.
const (
	ByAddress Reason = iota // allow or block
	ByRate
	ByWrongTokens

	reasons
)

// String returns the reason as metrics have it.
func (r Reason) String() string { return [...]string{"address", "rate", "wrong_tokens"}[r] }

// client is what one address may still do.
type client struct{ requests, wrongTokens *rate.Limiter }

// NewLimits returns limits that ask for the rules at each request.
func NewLimits(rules func(context.Context) spec.API) *Limits {
	return &Limits{rules: rules, clients: map[netip.Prefix]*client{}}
}

// Refused returns how many requests were refused since ramd has started, by Reason.
func (l *Limits) Refused() []uint64 {
	counts := make([]uint64, reasons)
	for i := range counts {
		counts[i] = l.refused[i].Load()
	}
	return counts
}

// Handler passes on the requests that the rules let through. What ramds ask each other passes from any address: one that is
// no member yet, or was removed while it was down, has no proof to show here, and package peer decides whom it believes. But
// what anybody may ask there, nobody may ask too often.
func (l *Limits) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := addressOf(r.RemoteAddr)
		if _, isMember := transport.CallerOf(r.Context()); isMember {
			next.ServeHTTP(w, r.WithContext(withAddress(r.Context(), addressOf(r.Header.Get(api.ClientHeader)))))
			return
		}
		r = r.WithContext(withAddress(r.Context(), from))
		if strings.HasPrefix(r.URL.Path, peer.Prefix) && !peer.IsForAnybody(r.URL.Path) || IsLocal(r) {
			next.ServeHTTP(w, r)
			return
		}
		rules := l.rules(r.Context())
		if peer.IsForAnybody(r.URL.Path) {
			l.serveLimited(w, r, l.client(from, rules.RateLimit), next)
			return
		}
		if !rules.Permits(from) {
			l.refuse(w, ByAddress, 0, api.Errorf(http.StatusForbidden,
				"the spec does not allow the address %s (api.allow and api.block): use another one, or connect from a node's host", from))
			return
		}
		if isHealthCheck(r) {
			next.ServeHTTP(w, r)
			return
		}
		l.serveLimited(w, r, l.client(from, rules.RateLimit), next)
	})
}

// serveLimited passes on a request if its client has not made too many.
func (l *Limits) serveLimited(w http.ResponseWriter, r *http.Request, c *client, next http.Handler) {
	if !c.requests.Allow() {
		l.refuse(w, ByRate, time.Second, api.Errorf(http.StatusTooManyRequests, "your address exceeds %v requests per second (api.rate_limit)", c.requests.Limit()))
		return
	}
	if !api.ShowsToken(r) {
		next.ServeHTTP(w, r)
		return
	}
	if left := c.wrongTokens.Tokens(); left < 1 {
		wait := time.Duration((1 - left) * float64(wrongTokenInterval))
		l.refuse(w, ByWrongTokens, wait, api.Errorf(http.StatusTooManyRequests,
			"too many invalid tokens from your address: wait %d s, or connect from a node's host", seconds(wait)))
		return
	}
	next.ServeHTTP(&watched{ResponseWriter: w, unauthorized: func() {
		// A reservation also counts when there is nothing left: many guesses at a time have to wait for longer.
		c.wrongTokens.Reserve()
	}}, r)
}

func (l *Limits) refuse(w http.ResponseWriter, why Reason, wait time.Duration, err error) {
	l.refused[why].Add(1)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(seconds(wait)))
	} else {
		w.Header().Set("Connection", "close")
	}
	api.WriteError(w, err)
}

func seconds(d time.Duration) int { return int(math.Ceil(d.Seconds())) }

// client returns what an address may still do.
func (l *Limits) client(addr netip.Addr, requests int) *client {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := network(addr)
	c, known := l.clients[key]
	if !known {
		l.forgetSome()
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

// forgetSome makes room for another client. Who has asked for nothing lately loses nothing by that.
func (l *Limits) forgetSome() {
	if len(l.clients) < maxClients {
		return
	}
	for key, c := range l.clients {
		if c.requests.Tokens() >= float64(c.requests.Burst()) && c.wrongTokens.Tokens() >= wrongTokens {
			delete(l.clients, key)
		}
	}
	if len(l.clients) > maxClients/2 {
		clear(l.clients)
	}
}

// network returns the addresses that count as one client: whoever has an IPv6 address has at least 64 bits of them.
func network(addr netip.Addr) netip.Prefix {
	if addr.Is4() {
		return netip.PrefixFrom(addr, 32)
	}
	return netip.PrefixFrom(addr, 64).Masked()
}

// addressOf returns the IP address of a host:port; the zero value if it has none.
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

// isHealthCheck reports whether a load balancer may have sent a request: the paths of the API, of the metrics, of the files
// of the live page and for Patroni's other programs are not for them.
func isHealthCheck(r *http.Request) bool {
	return !strings.HasPrefix(r.URL.Path, api.Root) && !strings.HasPrefix(r.URL.Path, page.Prefix) && r.URL.Path != MetricsPath && !httpapi.IsPatroniPath(r.URL.Path)
}

// MetricsPath is the path of the metrics.
const MetricsPath = "/metrics"

// watched calls a function when a request is answered with status 401.
type watched struct {
	http.ResponseWriter
	unauthorized func()
}

// WriteHeader implements http.ResponseWriter.
func (w *watched) WriteHeader(status int) {
	if status == http.StatusUnauthorized {
		w.unauthorized()
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *watched) Unwrap() http.ResponseWriter { return w.ResponseWriter }

type addressKey struct{}

func withAddress(ctx context.Context, addr netip.Addr) context.Context {
	return context.WithValue(ctx, addressKey{}, addr)
}

// Warning returns what to tell the client of a request if a spec would refuse it from now on; empty otherwise.
func Warning(ctx context.Context, next *spec.Cluster) string {
	addr, _ := ctx.Value(addressKey{}).(netip.Addr)
	if !addr.IsValid() || addr.IsLoopback() || next.ClientRules().Permits(addr) {
		return ""
	}
	for _, n := range next.Nodes {
		if transport.IsHost(ctx, addr, n.Host) {
			return "" // that node still answers
		}
	}
	return fmt.Sprintf("api: this spec blocks your own address, %s: after this change, run ramctrl from an allowed address or on a node's host", addr)
}
