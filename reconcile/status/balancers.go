package status

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

const (
	// ChecksCompared is the number of consecutive, evenly spaced health checks that identifies a load balancer, as
	// opposed to manual requests.
	ChecksCompared = 4
	// MaxSlowInterval is the longest check interval attributed to a load balancer. The load balancers of cloud
	// providers check every 30 s. A less frequent client is assumed to be a monitoring system.
	MaxSlowInterval = 35 * time.Second
	// minSlowInterval is a little less than HAProxy's default.
	minSlowInterval = 1500 * time.Millisecond
)

// SlowInterval returns the check interval of a load balancer, rounded to seconds, if it is long enough to delay clients
// by seconds after a change of primary. Otherwise it returns zero. The argument checks holds the times of the latest
// health checks, oldest first.
func SlowInterval(checks []time.Time, now time.Time) time.Duration {
	if len(checks) < ChecksCompared {
		return 0
	}
	var gaps []time.Duration
	for i := 1; i < len(checks); i++ {
		gaps = append(gaps, checks[i].Sub(checks[i-1]))
	}
	interval := slices.Min(gaps)
	regular, active := slices.Max(gaps) <= interval*3/2, now.Sub(checks[len(checks)-1]) < 3*interval
	if !regular || !active || interval < minSlowInterval || interval > MaxSlowInterval {
		return 0
	}
	return interval.Round(time.Second)
}

// balancerWarnings lists the load balancers that are slow to detect a change of primary.
func balancerWarnings(obs state.Observed) (warnings []string) {
	intervals := map[string]time.Duration{}
	for _, v := range obs.Nodes {
		if !v.Reachable {
			continue
		}
		for address, interval := range v.Report.SlowBalancers {
			intervals[address] = max(intervals[address], interval)
		}
	}
	for _, address := range slices.Sorted(maps.Keys(intervals)) {
		warnings = append(warnings, fmt.Sprintf("the load balancer at %s checks only every %s which node is the "+
			"primary, so its clients wait for seconds after a failover or switchover: "+
			"use the intervals that ramctrl example haproxy prints. If it is a monitoring system, point it at "+
			"/health", address, intervals[address]))
	}
	return warnings
}
