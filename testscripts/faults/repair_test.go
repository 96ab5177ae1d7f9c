package faults

import (
	"testing"
	"time"
)

// BenchmarkRepair measures the time from the return of a lost primary's host until its server streams again, with 500 MB
// of data. A primary that is lost before its first checkpoint is cloned, and any other is rewound (S11).
func BenchmarkRepair(b *testing.B) {
	for name, hasCheckpoint := range map[string]bool{"after a checkpoint": true, "before the first checkpoint": false} {
		b.Run(name, func(b *testing.B) {
			compareBuilds(b, threeNodes, Relaxed, func(c *Cluster) time.Duration { return c.measureRepair(hasCheckpoint) })
		})
	}
}

func (c *Cluster) measureRepair(hasCheckpoint bool) time.Duration {
	c.T().Helper()
	c.awaitStablePrimary()
	c.ExecPrimary("CREATE TABLE IF NOT EXISTS bulk WITH (fillfactor = 10, autovacuum_enabled = off) AS " +
		"SELECT n, repeat(md5(n::text), 10) FROM generate_series(1, 128000) n")
	c.ExecPrimary("CHECKPOINT")
	// The new primary then has enough dirty pages that its first checkpoint lasts for minutes.
	c.ExecPrimary("UPDATE bulk SET n = n WHERE n <= 2000")
	c.Until("ram accepts a switchover", func() bool { return c.Ctl("switchover", "--auto-approve").Code == 0 })
	lost := c.awaitStablePrimary()
	if hasCheckpoint {
		c.ExecPrimary("CHECKPOINT")
	}
	c.ExecPrimary("UPDATE bulk SET n = n WHERE n <= 2000")
	c.KillHost(lost)
	primary := c.AwaitNewPrimary(lost)

	begin := time.Now()
	c.Repair()
	c.AwaitUpstream(primary, c.Others(primary)...)
	elapsed := time.Since(begin)
	c.CheckRecovered()
	return elapsed
}
