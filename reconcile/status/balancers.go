package status

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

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
		warnings = append(warnings, fmt.Sprintf("the load balancer at %s asks only every %s which node is the primary, so its clients wait for seconds when that changes: "+
			"take the intervals that ramctrl example haproxy prints. If it is a monitoring system, have it ask for /health", address, intervals[address]))
	}
	return warnings
}
