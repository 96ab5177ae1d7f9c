package clients

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// checksCompared is how many health checks in a row have to come at about the same interval. A person with curl does not do that.
	checksCompared = 4
	// A load balancer is slow if its interval is between these two. HAProxy's default is 2 s, and that of the load balancers of clouds
	// up to 30 s. Who asks still less often is taken for a monitoring system.
	minSlowInterval = 1500 * time.Millisecond
	maxSlowInterval = 35 * time.Second
	// maxBalancers is how many addresses are remembered. Health checks need no token, so strangers can come from a great number.
	maxBalancers = 32
)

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
	if len(times) == checksCompared {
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
		silent := now.Sub(times[len(times)-1])
		if silent > maxSlowInterval {
			delete(b.checks, addr)
			continue
		}
		if interval := regularInterval(times); interval >= minSlowInterval && silent < 3*interval {
			if intervals == nil {
				intervals = map[string]time.Duration{}
			}
			intervals[addr.String()] = interval.Round(time.Second)
		}
	}
	return intervals
}

// regularInterval returns the shortest time between two checks. It is zero if they are too few or irregular.
func regularInterval(times []time.Time) time.Duration {
	if len(times) < checksCompared {
		return 0
	}
	var gaps []time.Duration
	for i := 1; i < len(times); i++ {
		gaps = append(gaps, times[i].Sub(times[i-1]))
	}
	if shortest := slices.Min(gaps); slices.Max(gaps) <= shortest*3/2 {
		return shortest
	}
	return 0
}
