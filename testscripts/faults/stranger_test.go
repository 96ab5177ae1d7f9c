package faults

import (
	"testing"
	"time"
)

// silentStrangers is how many connections BenchmarkStranger opens, to the Raft and API ports of all nodes together.
const silentStrangers = 1000

// BenchmarkStranger compares how long a failover and a rolling restart of all ramds take while a stranger keeps silent
// connections to them, with how long they take without. It measures RAM_BENCH_RUNS pairs (10), one after the other on the
// same cluster, and reports the medians and their ratio.
func BenchmarkStranger(b *testing.B) {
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
			reportPairs(b, func(disturbed bool) time.Duration {
				if disturbed {
					count := silentStrangers / (2 * len(c.names))
					defer c.startStranger(map[string]int{"7400": count, "8080": count}, []manner{saysNothing})()
					time.Sleep(time.Second) // they are connected
				}
				return m.measure(c)
			})
		})
	}
}

// restartRamds stops and starts one ramd after the other, each as soon as the cluster is in order again. PostgreSQL
// goes on.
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
