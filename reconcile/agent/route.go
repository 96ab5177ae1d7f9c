package agent

import (
	"sync"
	"time"
)

// After a failure, reports go through another node for some time before the leader is tried again. The loss of that node
// would delay them, so that time is short unless the failure repeats.
const (
	shortDetour = 2 * time.Second
	longDetour  = 30 * time.Second
)

// Route selects the node to which a LeaderClient sends a report. That is the leader while it responds, and otherwise
// another node, which forwards the report. A failover needs the reports of nodes that may have no link to the leader.
//
// The zero Route begins with the leader. It is safe for concurrent use.
type Route struct {
	mu       sync.Mutex // guards the following fields
	leader   string
	failures int
	failedAt time.Time
	detour   time.Duration
}

// Next returns an index into a list of n nodes, which begins with the leader. leader is empty if none is known. n must
// be positive.
func (r *Route) Next(leader string, n int, now time.Time) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	retriesLeader := leader != "" && now.Sub(r.failedAt) > r.detour
	if leader != r.leader || retriesLeader {
		r.leader = leader
		r.failures = 0
	}
	return r.failures % n
}

// Failed records that the latest report got no response from the leader, so that the next one goes to another node.
func (r *Route) Failed(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.detour = shortDetour
	if repeats := now.Sub(r.failedAt) < 2*longDetour; repeats {
		r.detour = longDetour
	}
	r.failures++
	r.failedAt = now
}
