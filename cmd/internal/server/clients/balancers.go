package clients

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
)

// maxBalancers limits the tracked addresses, because health checks are unauthenticated.
const maxBalancers = 32

// Balancers tracks how often load balancers check whether this node is the primary. The zero value is ready to use, and
// it is safe for concurrent use.
type Balancers struct {
	mu     sync.Mutex                 // guards checks
	checks map[netip.Addr][]time.Time // times of the latest checks, oldest first
}

// Add records a health check from a host:port.
func (b *Balancers) Add(from string, now time.Time) {
	addr := addressOf(from)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.checks == nil {
		b.checks = map[netip.Addr][]time.Time{}
	}
	times, known := b.checks[addr]
	if !addr.IsValid() || !known && len(b.checks) >= maxBalancers {
		return
	}
	if len(times) == status.ChecksCompared {
		times = slices.Delete(times, 0, 1)
	}
	b.checks[addr] = append(times, now)
}

// Slow returns the check interval of each slow load balancer, in whole seconds and keyed by IP address, or nil if there
// is none. A load balancer is slow if it checks so rarely that its clients wait for seconds after a change of primary.
// Slow also drops the load balancers that have stopped checking.
func (b *Balancers) Slow(now time.Time) (intervals map[string]time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for addr, times := range b.checks {
		if now.Sub(times[len(times)-1]) > status.MaxSlowInterval {
			delete(b.checks, addr)
			continue
		}
		if interval := status.SlowInterval(times, now); interval > 0 {
			if intervals == nil {
				intervals = map[string]time.Duration{}
			}
			intervals[addr.String()] = interval
		}
	}
	return intervals
}
