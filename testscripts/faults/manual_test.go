package faults

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/cluster"
)

// manualOutages lists the outages that have a counterpart without ram.
var manualOutages = []struct {
	name   string
	inject func(c *Cluster, primary string)
}{
	{"postmaster killed", (*Cluster).KillPostmaster},
	{"switchover", func(c *Cluster, primary string) {
		c.ExecPrimary("CHECKPOINT")
		c.must(syscall.Kill(c.Postmaster(primary), syscall.SIGINT))
		for c.Postmaster(primary) != 0 {
			time.Sleep(time.Millisecond)
		}
	}},
}

// measureManual measures a client's outage with an instantaneous manual failover: as soon as a session on the primary
// breaks, one standby is promoted and the other is pointed at it. Nothing checks whether the primary is dead, which
// standby is ahead, or whether a standby still confirms the old primary's commits. The result is therefore close to the
// shortest outage that PostgreSQL allows on this machine.
func (c *Cluster) measureManual(inject func(*Cluster, string)) time.Duration {
	c.T().Helper()
	primary := c.Primary()
	next, other := c.standbys(primary)[0], c.standbys(primary)[1]
	config := c.Superuser() // requires a running ramd
	for _, name := range c.Nodes() {
		c.stopRamd(name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	sessions := map[string]*pgx.Conn{}
	for _, name := range c.Nodes() {
		conn, err := pgx.ConnectConfig(ctx, at(config, c.HostOf(name), c.Client))
		c.must(err)
		defer closeNow(conn.PgConn())
		sessions[name] = conn
	}
	do := func(node string, statements ...string) error {
		for _, sql := range statements {
			if _, err := sessions[node].Exec(ctx, sql); err != nil {
				return fmt.Errorf("node %s: %s: %w", node, sql, err)
			}
		}
		return nil
	}
	var upstream string
	c.must(sessions[other].QueryRow(ctx, "SHOW primary_conninfo").Scan(&upstream))
	upstream = strings.ReplaceAll(upstream, c.Host(primary), c.Host(next))

	w := c.StartWriter(Pace{})
	c.AwaitAcknowledged(w, 100)
	begin := time.Now()
	promoted := make(chan error, 2)
	go func() {
		_ = sessions[primary].PgConn().WaitForNotification(ctx)
		go func() { promoted <- do(next, "SELECT pg_promote(false)", "SELECT pg_reload_conf()") }()
		promoted <- do(other, "ALTER SYSTEM SET primary_conninfo = '"+strings.ReplaceAll(upstream, "'", "''")+"'",
			"SELECT pg_reload_conf()")
	}()
	inject(c, primary)
	for range cap(promoted) {
		c.must(<-promoted)
	}
	c.AwaitAcknowledged(w, 100)
	l := w.Stop()
	for _, name := range c.Nodes() {
		c.KillHost(name) // the cluster cannot recover from this state
	}
	return l.LongestOutageSince(begin).Length()
}

// BenchmarkManualOutage measures the part of BenchmarkOutage that is due to PostgreSQL and the client.
func BenchmarkManualOutage(b *testing.B) {
	for _, o := range manualOutages {
		b.Run(o.name, func(b *testing.B) {
			reportOutages(b, func() time.Duration {
				c := New(b, threeNodes, Defaults)
				c.Form()
				return c.measureManual(o.inject)
			})
		})
	}
}
