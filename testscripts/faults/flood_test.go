package faults

import (
	"testing"
	"time"
)

// idleFloodConns is the total number of connections that BenchmarkFlood opens to the Raft and API ports of all
// nodes.
const idleFloodConns = 1000

// BenchmarkFlood compares the duration of a failover and of a rolling restart of all ramds with and without a flood
// of idle, unauthenticated connections. It measures RAM_BENCH_RUNS pairs (default 10) on the same cluster, and reports
// the medians and their ratio.
func BenchmarkFlood(b *testing.B) {
	for _, m := range []struct {
		name    string
		measure func(c *Cluster) time.Duration
	}{
		{"failover", func(c *Cluster) time.Duration { return c.measure(outages[1]) }},
		{"rolling restart", (*Cluster).restartRamds},
	} {
		b.Run(m.name, func(b *testing.B) {
			c := New(b, threeNodes, Defaults)
			c.Form()
			reportPairs(b, func(flooded bool) time.Duration {
				if flooded {
					count := idleFloodConns / (2 * len(c.names))
					defer c.startFlood(map[string]int{"7400": count, "8080": count}, []behavior{sendNothing})()
					time.Sleep(time.Second) // time to connect
				}
				return m.measure(c)
			})
		})
	}
}

// restartRamds restarts the ramds one at a time, each as soon as the cluster is healthy again. PostgreSQL keeps
// running.
func (c *Cluster) restartRamds() time.Duration {
	c.T().Helper()
	c.AwaitConverged()
	begin := time.Now()
	for _, name := range c.Nodes() {
		c.stopRamd(name)
		c.Start(name)
		c.AwaitConverged()
	}
	return time.Since(begin)
}
