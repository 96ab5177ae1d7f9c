package faults

import (
	"fmt"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/cluster"
)

// withoutCheckpoints returns a spec whose servers run no checkpoint during a measurement.
func withoutCheckpoints(nodes ...string) cluster.Spec {
	return cluster.Spec{Nodes: nodes, Parameters: "max_wal_size = \"4GB\"\ncheckpoint_timeout = \"1h\"\n"}
}

// BenchmarkKilledBackend measures the outage after a backend of the primary is killed, with 200 MB of WAL since the
// last checkpoint.
func BenchmarkKilledBackend(b *testing.B) {
	o := outage{name: "backend killed", inPlace: true, inject: func(c *Cluster, primary string) {
		c.must(c.killBackend(primary))
	}}
	compareBuilds(b, withoutCheckpoints("a", "b", "c"), Defaults, func(c *Cluster) time.Duration {
		return c.measureWithBacklog(o, 200*pg.MB, false)
	})
}

// BenchmarkReplayLag measures a failover while a standby has 500 MB of WAL to replay. With three nodes, commits on the
// new primary need that standby's spool.
func BenchmarkReplayLag(b *testing.B) {
	for _, nodes := range [][]string{{"a", "b", "c"}, {"a", "b", "c", "d"}} {
		for _, o := range outages[:2] {
			b.Run(fmt.Sprintf("%d nodes/%s", len(nodes), o.name), func(b *testing.B) {
				compareBuilds(b, withoutCheckpoints(nodes...), Defaults, func(c *Cluster) time.Duration {
					return c.measureWithBacklog(o, 500*pg.MB, true)
				})
			})
		}
	}
}

// measureWithBacklog is like measure, but first calls WriteBacklog. One standby lags if lagging is set.
func (c *Cluster) measureWithBacklog(o outage, size pg.Bytes, lagging bool) time.Duration {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	paused := ""
	if lagging {
		paused = c.Others(primary)[0]
	}
	resume := c.WriteBacklog(primary, paused, size)
	original := o.inject
	o.inject = func(c *Cluster, target string) {
		if target != primary {
			c.T().Fatalf("the load has caused a failover from %s to %s; the machine is too busy", primary, target)
		}
		resume() // the standby is slow, not paused
		original(c, target)
	}
	length := c.measure(o)
	c.ExecPrimary("DROP TABLE backlog")
	return length
}
