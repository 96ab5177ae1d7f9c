package pgbouncer

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// shares records the links of a balancer, and keeps those of each pool evenly distributed over the servers. The zero
// value has no server. Its methods may be called concurrently.
type shares struct {
	mu sync.Mutex // guards the following fields, and those of each link
	// servers get the new links.
	servers []pooling.Server
	config  pooling.Config
	pools   map[pooling.Pool]*poolLinks
}

// poolLinks is the state of one pool. It outlives the pool's links by poolMemory.
type poolLinks struct {
	links []*link
	// grown is closed and replaced when a link is added. grownAt is the last such time.
	grown   chan struct{}
	grownAt time.Time
	// rejectedBy is the node that has rejected the latest login; empty if none has.
	rejectedBy string
	// unevenSince is zero while the links are evenly distributed. rebalances counts the attempts to restore that.
	unevenSince time.Time
	rebalances  int
}

// link is a connection of PgBouncer that the balancer forwards.
type link struct {
	pool   pooling.Pool
	server pooling.Server
	// abandon ends the attempt to connect to server. It has no effect once that server has responded.
	abandon context.CancelFunc
	// key is the content of the server's BackendKeyData, which a CancelRequest repeats. It is empty during the login.
	key string
	// requests counts PgBouncer's writes after the login. hasWaited is set once one of them has been delayed.
	requests  int
	hasWaited bool
}

const (
	// poolMemory is how long after its last login a pool without links is remembered.
	poolMemory = time.Minute
	// growthWait limits the delay of a request. PgBouncer fills its pools three times a second.
	growthWait = 500 * time.Millisecond
	// firstRebalance is how long a pool is uneven before its links are replaced. That doubles up to lastRebalance.
	firstRebalance, lastRebalance = 4 * time.Second, time.Hour
)

func (s *shares) configure(c pooling.Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.config = c
}

// isFull reports whether a pool has the size to which PgBouncer fills it while it has clients. The caller holds mu.
func (s *shares) isFull(pool *poolLinks) bool {
	return len(pool.links) >= s.config.MinPoolSize(len(s.servers))
}

// use replaces the servers for new links, and abandons the attempts to connect to others. Established links last until
// PgBouncer or their server closes them.
func (s *shares) use(servers []pooling.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.servers = servers
	for _, pool := range s.pools {
		pool.unevenSince, pool.rebalances = time.Time{}, 0
		for _, l := range pool.links {
			if !slices.Contains(servers, l.server) {
				l.abandon()
			}
		}
	}
}

// assign gives a link the server with the fewest links of its pool, and then of all pools. It returns the number of
// servers that have not been tried, including that one. If that is zero, it does nothing.
func (s *shares) assign(l *link, tried []pooling.Server, abandon context.CancelFunc) (server pooling.Server, untried int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	candidates := slices.DeleteFunc(slices.Clone(s.servers), func(c pooling.Server) bool { return slices.Contains(tried, c) })
	if len(candidates) == 0 {
		return pooling.Server{}, 0
	}
	pool := s.pool(l.pool)
	ofPool, ofAll := pool.count(), map[string]int{}
	for _, other := range s.pools {
		for _, each := range other.links {
			ofAll[each.server.Node]++
		}
	}
	// A server that rejects all logins, as a full one does, would always have the fewest links.
	ofPool[pool.rejectedBy] = len(pool.links) + 1
	l.server = slices.MinFunc(candidates, func(x, y pooling.Server) int {
		return cmp.Or(cmp.Compare(ofPool[x.Node], ofPool[y.Node]), cmp.Compare(ofAll[x.Node], ofAll[y.Node]))
	})
	l.abandon = abandon
	if !slices.Contains(pool.links, l) {
		pool.add(l)
	}
	return l.server, len(candidates)
}

// pool returns the state of a pool, which it creates if necessary. The caller holds mu.
func (s *shares) pool(name pooling.Pool) *poolLinks {
	if pool := s.pools[name]; pool != nil {
		return pool
	}
	if s.pools == nil {
		s.pools = map[pooling.Pool]*poolLinks{}
	}
	// A client can choose any name.
	maps.DeleteFunc(s.pools, func(_ pooling.Pool, old *poolLinks) bool {
		return len(old.links) == 0 && time.Since(old.grownAt) > poolMemory
	})
	s.pools[name] = &poolLinks{grown: make(chan struct{})}
	return s.pools[name]
}

func (p *poolLinks) add(l *link) {
	p.links = append(p.links, l)
	p.rejectedBy = ""
	close(p.grown)
	p.grown, p.grownAt = make(chan struct{}), time.Now()
}

// count returns the number of links by node.
func (p *poolLinks) count() map[string]int {
	counts := map[string]int{}
	for _, l := range p.links {
		counts[l.server.Node]++
	}
	return counts
}

// extremes returns the least and the greatest number of links to one of the servers, which must not be empty.
func (p *poolLinks) extremes(servers []pooling.Server) (least, most int) {
	counts := p.count()
	least = len(p.links)
	for _, server := range servers {
		least, most = min(least, counts[server.Node]), max(most, counts[server.Node])
	}
	return least, most
}

func (s *shares) remove(l *link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if pool := s.pools[l.pool]; pool != nil {
		pool.links = slices.DeleteFunc(pool.links, func(other *link) bool { return other == l })
	}
}

// recordKey stores the key with which a link's session is canceled.
func (s *shares) recordKey(l *link, key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.key = key
}

// recordRejection makes the next login of a link's pool begin with another server.
func (s *shares) recordRejection(l *link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pools[l.pool].rejectedBy = l.server.Node
}

// serversFor returns the server of the session with a cancel key. A session that PgBouncer has begun without the balancer
// is unknown, so the result is then all servers.
func (s *shares) serversFor(key string) []pooling.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pool := range s.pools {
		for _, l := range pool.links {
			if l.key == key {
				return []pooling.Server{l.server}
			}
		}
	}
	return s.servers
}

// admit counts a request. If the link's server gets too many because the pool is not full, it first waits for another
// link, but only once for each link.
//
// PgBouncer adds a connection only if the pool has a client at the moment of its periodic check. Successive short
// sessions rarely meet that, and would all use one connection. The delay keeps a client there.
func (s *shares) admit(l *link) {
	grown := s.countRequest(l)
	if grown == nil {
		return
	}
	select {
	case <-grown:
	case <-time.After(growthWait):
	}
}

// countRequest returns the channel for which admit waits, or nil.
func (s *shares) countRequest(l *link) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.key == "" { // the login
		return nil
	}
	l.requests++
	pool := s.pools[l.pool]
	if l.hasWaited || s.isFull(pool) || l.pool.Role == state.PoolerRole {
		return nil
	}
	var links, requests, allRequests int
	for _, other := range pool.links {
		allRequests += other.requests
		if other.server == l.server {
			links++
			requests += other.requests
		}
	}
	// With two servers the limit is 55% of the requests, and two more.
	const percentOfEvenShare, slack = 110, 2
	isAhead := requests > allRequests*percentOfEvenShare/100/len(s.servers)+slack
	if least, _ := pool.extremes(s.servers); !isAhead || links == least {
		return nil
	}
	l.hasWaited = true
	return pool.grown
}

// dueForRebalance returns the sorted databases with a pool that has been uneven for some time, whatever the cause: a
// server may have missed some logins, or PgBouncer may have closed the idle connections to only one. The caller must
// make PgBouncer replace their connections.
func (s *shares) dueForRebalance() (databases []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.servers) < 2 {
		return nil
	}
	for name, pool := range s.pools {
		least, most := pool.extremes(s.servers)
		isEven := most-least <= 1 || 2*most <= 3*least // 60 to 40
		switch {
		case name.Role == state.PoolerRole: // it only looks up passwords
		case isEven:
			pool.unevenSince = time.Time{}
			if s.isFull(pool) { // a smaller pool may just have been emptied
				pool.rebalances = 0
			}
		case pool.unevenSince.IsZero():
			pool.unevenSince = time.Now()
		case time.Since(pool.unevenSince) >= backoff.Delay(firstRebalance, lastRebalance, pool.rebalances):
			pool.unevenSince = time.Time{}
			pool.rebalances++
			databases = append(databases, name.Database)
		}
	}
	slices.Sort(databases)
	return slices.Compact(databases)
}
