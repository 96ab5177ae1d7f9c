package clients

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestSlowLoadBalancersAreDetected(t *testing.T) {
	for _, test := range []struct {
		rule string
		// gaps are the intervals between the checks, followed by the time since the last one.
		gaps string
		want time.Duration
	}{
		{"the interval in Patroni's documentation", "3.01s 3s 3.02s 1s", 3 * time.Second},
		{"HAProxy's default", "2s 2s 2s 0s", 2 * time.Second},
		{"a cloud load balancer's default", "30s 30s 30s 29s", 30 * time.Second},
		{"the interval of ramctrl tools example haproxy", "250ms 250ms 250ms 0s", 0},
		{"the same interval on a host that stalls briefly", "250ms 2s 3s 0s", 0},
		{"once a second", "1s 1s 1s 0s", 0},
		{"a monitoring system", "60s 60s 60s 1s", 0},
		{"a person with curl", "2s 9s 4s 1s", 0},
		{"too few checks to estimate the interval", "3s 3s 1s", 0},
		{"an interval that has been corrected", "3s 3s 3s 3s 250ms 0s", 0},
		{"a load balancer that has stopped checking", "3s 3s 3s 10s", 0},
	} {
		var b Balancers
		now := time.Unix(0, 0)
		for port, text := range strings.Fields(test.gaps) {
			gap, err := time.ParseDuration(text)
			if err != nil {
				t.Fatal(err)
			}
			b.Add(fmt.Sprintf("10.0.0.5:%d", 40000+port), now)
			now = now.Add(gap)
			b.Slow(now) // as every report does
		}
		if got := b.Slow(now); got["10.0.0.5"] != test.want || len(got) > 1 {
			t.Errorf("%s: %v, want %s", test.rule, got, test.want)
		}
	}
}

func TestTrackedLoadBalancersAreLimited(t *testing.T) {
	var b Balancers
	now := time.Unix(0, 0)
	for i := range 1000 {
		b.Add(fmt.Sprintf("[fd00::%x]:1", i), now)
	}
	if len(b.checks) > maxBalancers {
		t.Errorf("%d addresses are tracked", len(b.checks))
	}
	if b.Slow(now.Add(time.Minute)); len(b.checks) > 0 {
		t.Errorf("%d inactive addresses are still tracked", len(b.checks))
	}
}
