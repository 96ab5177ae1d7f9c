package agent

import (
	"sync"
	"time"
)

// directRetry is how long reports go through another node before the leader is tried again.
const directRetry = 30 * time.Second

// Route selects the node to which a LeaderClient sends a report. That is the leader while it responds, and otherwise
// another node, which forwards the report. A failover needs the reports of nodes that may have no link to the leader.
//
// The zero Route begins with the leader. It is safe for concurrent use.
type Route struct {
	mu       sync.Mutex // guards the following fields
	leader   string
	failures int
	failedAt time.Time
}

// Next returns an index into a list of n nodes, which begins with the leader. leader is empty if none is known. n must
// be positive.
func (r *Route) Next(leader string, n int, now time.Time) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	retriesLeader := leader != "" && now.Sub(r.failedAt) > directRetry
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
	r.failures++
	r.failedAt = now
}
