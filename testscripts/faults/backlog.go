package faults

import (
	"os/exec"
	"strings"

	"github.com/ramhq/ram/pg"
)

// WriteBacklog runs a checkpoint, and then writes size bytes of WAL for the new table "backlog". When it returns, all
// standbys have flushed that WAL. They have also replayed it, except for the node lagging, whose replay is paused until
// resume is called. lagging is empty for none.
func (c *Cluster) WriteBacklog(primary, lagging string, size pg.Bytes) (resume func()) {
	c.T().Helper()
	c.Exec(primary, "CREATE TABLE backlog (n int, filler text) WITH (autovacuum_enabled = off)")
	c.Exec(primary, "CHECKPOINT")
	if lagging != "" {
		c.must(c.pauseReplay(lagging))
	}
	const position = "SELECT pg_current_wal_flush_lsn()::text"
	start := c.Query(primary, position)[0]
	const short = "SELECT (pg_current_wal_flush_lsn() - $1::text::pg_lsn < $2::bigint)::text"
	for c.Query(primary, short, start, int64(size))[0] == "true" {
		c.Exec(primary, "INSERT INTO backlog SELECT n, repeat('x', 80) FROM generate_series(1, 50000) n")
	}
	end := c.Query(primary, position)[0]
	for _, name := range c.Others(primary) {
		reached := "pg_last_wal_replay_lsn()"
		if name == lagging {
			reached = "pg_last_wal_receive_lsn()"
		}
		c.Until("node "+name+" has the WAL", func() bool {
			return c.Query(name, "SELECT ("+reached+" >= $1::text::pg_lsn)::text", end)[0] == "true"
		})
	}
	return c.runRepairQueries
}

// SlowReplication limits the traffic from one node's PostgreSQL port to another host to 125 kB a second, until Repair.
// The traffic of ramd is unaffected. A node can have one such limit at a time.
func (c *Cluster) SlowReplication(from, to string) {
	c.T().Helper()
	tc := func(command, arguments string) {
		args := strings.Fields(command + " dev " + deviceName + " " + arguments)
		if r := c.Run(from, exec.Command("tc", args...)); r.Code != 0 {
			c.T().Fatal(r)
		}
	}
	tc("qdisc add", "root handle 1: htb")
	c.repairs = append(c.repairs, func() { tc("qdisc del", "root") })
	tc("class add", "parent 1: classid 1:1 htb rate 1mbit")
	tc("filter add", "parent 1: protocol ip u32 match ip sport 5432 0xffff match ip dst "+c.Host(to)+" flowid 1:1")
}
