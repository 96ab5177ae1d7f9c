package clients

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/spec"
)

// Connections limits the connections to one port. A new connection is never queued or rejected; it evicts another.
// Unauthenticated clients therefore cannot lock out load balancers with idle connections.
type Connections struct {
	rules func() spec.API

	mu   sync.Mutex // guards open
	open []connection
}

type connection struct {
	net.Conn
	client    netip.Prefix
	requested bool // a request has arrived
	opened    time.Time
}

// firstRequestTimeout is how long a client may take to send its first request, including the TLS handshake, before its
// connection counts as silent.
const firstRequestTimeout = time.Second

func (c connection) isSilent(now time.Time) bool {
	return !c.requested && now.Sub(c.opened) >= firstRequestTimeout
}

// NewConnections returns a limiter that calls rules for each new connection.
func NewConnections(rules func() spec.API) *Connections { return &Connections{rules: rules} }

// Changed is an http.Server.ConnState hook. Connections from cluster members are exempt once they have authenticated.
func (c *Connections) Changed(conn net.Conn, state http.ConnState) {
	if state == http.StateIdle {
		// An idle connection still counts, and has had its first request.
		return
	}
	limit := 0
	if state == http.StateNew {
		limit = c.rules().MaxConnections
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if state == http.StateNew {
		for len(c.open) >= limit {
			i := toClose(c.open)
			go c.open[i].Close() // a TLS close can block for seconds
			c.open = slices.Delete(c.open, i, i+1)
		}
		c.open = append(c.open, connection{Conn: conn, client: network(addressOf(conn.RemoteAddr().String())), opened: time.Now()})
		return
	}
	i := slices.IndexFunc(c.open, func(known connection) bool { return known.Conn == conn })
	if i < 0 {
		return
	}
	if _, isMember := transport.MemberOf(conn); state == http.StateActive && !isMember {
		c.open[i].requested = true
		return
	}
	c.open = slices.Delete(c.open, i, i+1) // closed, or from a member
}

// toClose returns the index of the connection to evict: the oldest connection of the client that has the most
// connections. If any connections are silent, only those are considered. New connections do not count as silent;
// otherwise a client with many active connections could evict every newcomer. open is in order of arrival.
func toClose(open []connection) int {
	now := time.Now()
	silent := slices.ContainsFunc(open, func(c connection) bool { return c.isSilent(now) })
	count := map[netip.Prefix]int{}
	for _, c := range open {
		if !silent || c.isSilent(now) {
			count[c.client]++
		}
	}
	index, most := 0, 0
	for i, c := range open {
		if (!silent || c.isSilent(now)) && count[c.client] > most {
			index, most = i, count[c.client]
		}
	}
	return index
}
