package status

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

const (
	// ChecksCompared is how many health checks in a row have to come at about the same interval. A person with curl does not do that.
	ChecksCompared = 4
	// MaxSlowInterval is the longest interval of a load balancer: those of clouds ask every 30 s. Who asks still less often is taken
	// for a monitoring system.
	MaxSlowInterval = 35 * time.Second
	// minSlowInterval is a little less than HAProxy's default.
	minSlowInterval = 1500 * time.Millisecond
)

// SlowInterval returns the interval of a load balancer in whole seconds, if it asks so seldom that its clients wait for seconds when
// the primary changes. Otherwise it returns zero. checks are the times of its latest health checks, oldest first.
func SlowInterval(checks []time.Time, now time.Time) time.Duration {
	if len(checks) < ChecksCompared {
		return 0
	}
	var gaps []time.Duration
	for i := 1; i < len(checks); i++ {
		gaps = append(gaps, checks[i].Sub(checks[i-1]))
	}
	interval := slices.Min(gaps)
	regular, stillAsks := slices.Max(gaps) <= interval*3/2, now.Sub(checks[len(checks)-1]) < 3*interval
	if !regular || !stillAsks || interval < minSlowInterval || interval > MaxSlowInterval {
		return 0
	}
	return interval.Round(time.Second)
}

// balancerWarnings names the load balancers that notice late when another node has become the primary.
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
		warnings = append(warnings, fmt.Sprintf("the load balancer at %s checks only every %s which node is the primary, so its clients wait for seconds after a failover or switchover: "+
			"use the intervals that ramctrl example haproxy prints. If it is a monitoring system, point it at /health", address, intervals[address]))
	}
	return warnings
}
