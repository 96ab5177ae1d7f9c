package clients

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/status"
)

// maxBalancers is how many addresses are remembered. Health checks need no token, so strangers can come from a great number.
const maxBalancers = 32

// Balancers remembers how often load balancers ask whether this node is the primary. The zero Balancers knows none. Its methods may
// be called concurrently.
type Balancers struct {
	mu     sync.Mutex                 // guards checks
	checks map[netip.Addr][]time.Time // the latest ones, oldest first
}

// Add takes a health check from a host:port.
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

// Slow returns the interval of each load balancer that asks so seldom that its clients wait for seconds when the primary changes. The
// keys are IP addresses, and the intervals whole seconds. It is nil if there is none. Those that have stopped asking are forgotten.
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
