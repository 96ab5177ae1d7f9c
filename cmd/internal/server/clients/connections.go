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

// Connections keeps the connections to one port from becoming too many. A new one never waits and is never refused: it
// takes the place of another. So strangers cannot keep load balancers out with connections that say nothing.
type Connections struct {
	rules func() spec.API

	mu   sync.Mutex // guards open
	open []connection
}

type connection struct {
	net.Conn
	client netip.Prefix
	asked  bool // a request has arrived
	opened time.Time
}

// patience is how long a client may take to ask for something, also over TLS, before its connection counts as silent.
const patience = time.Second

func (c connection) isSilent(now time.Time) bool { return !c.asked && now.Sub(c.opened) >= patience }

// NewConnections returns the connections of a port that has none yet.
func NewConnections(rules func() spec.API) *Connections { return &Connections{rules: rules} }

// Changed is the function http.Server.ConnState. The connections of ramds of the cluster are left alone as soon as they
// have proved who they are.
func (c *Connections) Changed(conn net.Conn, state http.ConnState) {
	if state == http.StateIdle {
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
			go c.open[i].Close() // says goodbye first, which can take seconds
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
		c.open[i].asked = true
		return
	}
	c.open = slices.Delete(c.open, i, i+1) // it has ended, or is a ramd's
}

// toClose returns the index of the connection that loses its place: the oldest of the client that has most. Those that
// have asked for something are chosen only if none is silent. New ones do not count as silent: otherwise a client whose many
// connections have all asked could drive out everybody who has just connected. The connections are in the order in which they
// came.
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
