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

// BenchmarkReplayLag compares two failovers: one while a standby has 500 MB of WAL to replay, and one after the standby
// has replayed that WAL.
//
// With three nodes, commits on the new primary need the lagging standby, and PostgreSQL starts a
// walreceiver for the new primary only when replay has reached the end of the local WAL.
func BenchmarkReplayLag(b *testing.B) {
	for _, nodes := range [][]string{{"a", "b", "c"}, {"a", "b", "c", "d"}} {
		for _, o := range outages[:2] {
			b.Run(fmt.Sprintf("%d nodes/%s", len(nodes), o.name), func(b *testing.B) {
				c := New(b, withoutCheckpoints(nodes...), Defaults)
				c.Form()
				reportPairs(b, func(lagging bool) time.Duration { return c.measureWithBacklog(o, 500*pg.MB, lagging) })
			})
		}
	}
}

// measureWithBacklog is like measure, but first runs a checkpoint and writes size bytes of WAL. All standbys have
// flushed that WAL when the fault happens. They have also replayed it, except for one standby if lagging is set.
func (c *Cluster) measureWithBacklog(o outage, size pg.Bytes, lagging bool) time.Duration {
	c.T().Helper()
	primary := c.awaitStablePrimary()
	c.execOn(primary, "CREATE TABLE backlog (n int, filler text) WITH (autovacuum_enabled = off); CHECKPOINT")
	paused := ""
	if lagging {
		paused = c.Others(primary)[0]
		c.must(c.pauseReplay(paused))
	}
	const position = "SELECT pg_current_wal_flush_lsn()::text"
	start := c.Query(primary, position)[0]
	const short = "SELECT (pg_current_wal_flush_lsn() - $1::text::pg_lsn < $2::bigint)::text"
	for c.Query(primary, short, start, int64(size))[0] == "true" {
		c.execOn(primary, "INSERT INTO backlog SELECT n, repeat('x', 80) FROM generate_series(1, 50000) n")
	}
	end := c.Query(primary, position)[0]
	for _, name := range c.Others(primary) {
		reached := "pg_last_wal_replay_lsn()"
		if name == paused {
			reached = "pg_last_wal_receive_lsn()"
		}
		c.Until("node "+name+" has the WAL", func() bool {
			return c.Query(name, "SELECT ("+reached+" >= $1::text::pg_lsn)::text", end)[0] == "true"
		})
	}
	original := o.inject
	o.inject = func(c *Cluster, target string) {
		if target != primary {
			c.T().Fatalf("the load has caused a failover from %s to %s; the machine is too busy", primary, target)
		}
		c.runRepairQueries() // resumes replay: the standby is slow, not paused
		original(c, target)
	}
	length := c.measure(o)
	c.ExecPrimary("DROP TABLE backlog")
	return length
}
