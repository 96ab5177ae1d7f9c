package health

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// clientRules are about the paths by which applications reach the servers.
var clientRules = []rule{
	{
		code:      "slow_load_balancer",
		meaning:   "Notice: a [load balancer](../applications.md#load-balancers) checks too rarely for the primary.",
		remedy:    "Use the [recommended intervals](../applications.md#load-balancers).",
		onCluster: checkBalancers,
	},
}

func checkBalancers(c *cluster) (found List) {
	intervals := map[string]time.Duration{}
	for _, n := range c.reachable {
		for address, interval := range n.view.Report.SlowBalancers {
			intervals[address] = max(intervals[address], interval)
		}
	}
	const remedy = "use the intervals that ramctrl tools example haproxy prints. " +
		"If it is a monitoring system, point it at /health"
	for _, address := range slices.Sorted(maps.Keys(intervals)) {
		message := fmt.Sprintf("the load balancer at %s checks only every %s which node is the primary, so its clients "+
			"wait for seconds after a failover or switchover", address, intervals[address])
		found = append(found, notice(message, remedy).about(address)...)
	}
	return found
}
