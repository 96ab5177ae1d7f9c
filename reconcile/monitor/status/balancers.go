package status

import (
	"slices"
	"time"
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
	regular := slices.Max(gaps) <= interval*3/2
	active := now.Sub(checks[len(checks)-1]) < 3*interval
	slow := minSlowInterval <= interval && interval <= MaxSlowInterval
	if !regular || !active || !slow {
		return 0
	}
	return interval.Round(time.Second)
}
