package maintenance

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// BenchmarkRestartAgainstSwitchover alternately measures how long commits pause during a restart of the primary and
// during a switchover. It reports the medians and their ratio.
func BenchmarkRestartAgainstSwitchover(b *testing.B) {
	const rounds = 9
	for b.Loop() {
		c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		config := toPrimary(c)
		var restarts, switchovers []time.Duration
		for range rounds {
			primary := c.AwaitConverged().Primary
			restarts = append(restarts, commitGap(b, config, func() { c.CtlOK("restart", primary, "--auto-approve") }))
			c.AwaitConverged()
			switchovers = append(switchovers, commitGap(b, config, func() { c.CtlOK("switchover", "--auto-approve") }))
		}
		b.Logf("restart: %v\nswitchover: %v", restarts, switchovers)
		slices.Sort(restarts)
		slices.Sort(switchovers)
		b.ReportMetric(restarts[rounds/2].Seconds(), "s-restart")
		b.ReportMetric(switchovers[rounds/2].Seconds(), "s-switchover")
		b.ReportMetric(restarts[rounds/2].Seconds()/switchovers[rounds/2].Seconds(), "ratio")
		b.ReportMetric(0, "ns/op")
	}
}

// BenchmarkSwitchoverWithConsumer alternately measures how long commits pause during a switchover without a logical
// consumer, and with one that is connected but unresponsive. It reports the medians and their ratio.
func BenchmarkSwitchoverWithConsumer(b *testing.B) {
	const rounds = 7
	for b.Loop() {
		c := cluster.New(b, withConsumers.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitSlotCopies(2, "declared")
		c.Exec("a", "CREATE ROLE app LOGIN SUPERUSER")
		config, consumer := toPrimary(c), newRecvlogical(b, c, "declared")
		pause := func() time.Duration {
			defer c.AwaitSlotCopies(2, "declared")
			return commitGap(b, config, func() { c.CtlOK("switchover", "--auto-approve") })
		}
		var without, with []time.Duration
		for range rounds {
			without = append(without, pause())
			consumer.start()
			c.Until("the consumer streams", func() bool {
				return len(c.Query(c.Primary(), "SELECT state FROM pg_stat_replication WHERE usename = 'app' AND state = 'streaming'")) > 0
			})
			consumer.stall()
			with = append(with, pause())
			consumer.stop()
		}
		b.Logf("without: %v\nwith: %v", without, with)
		slices.Sort(without)
		slices.Sort(with)
		b.ReportMetric(without[rounds/2].Seconds(), "s-without")
		b.ReportMetric(with[rounds/2].Seconds(), "s-unresponsive")
		b.ReportMetric(with[rounds/2].Seconds()/without[rounds/2].Seconds(), "ratio")
		b.ReportMetric(0, "ns/op")
	}
}

// toPrimary returns the configuration of a client that finds the primary among three nodes.
func toPrimary(c *cluster.Cluster) *pgx.ConnConfig {
	config := c.Connect(cluster.ABC[0]).Config()
	config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	config.Fallbacks = nil
	for _, name := range cluster.ABC[1:] {
		other := c.Connect(name).Config()
		config.Fallbacks = append(config.Fallbacks,
			&pgconn.FallbackConfig{Host: other.Host, Port: other.Port, TLSConfig: other.TLSConfig})
	}
	return config
}

// commitGap returns the longest time between two commits of a client that writes every 5 ms while restart runs.
func commitGap(b *testing.B, config *pgx.ConnConfig, restart func()) (longest time.Duration) {
	const pause, warmUp = 5 * time.Millisecond, 20
	ctx, stop := context.WithCancel(b.Context())
	var commits atomic.Int64
	done := make(chan struct{})
	go func() {
		defer close(done)
		var last time.Time
		for clock.Sleep(ctx, pause) {
			conn, err := pgx.ConnectConfig(ctx, config)
			if err != nil {
				continue
			}
			for clock.Sleep(ctx, pause) {
				if _, err := conn.Exec(ctx, "SELECT pg_logical_emit_message(true, 'bench', '')"); err != nil {
					break
				}
				if commits.Add(1) > 1 {
					longest = max(longest, time.Since(last).Round(time.Millisecond))
				}
				last = time.Now()
			}
			conn.Close(b.Context())
		}
	}()
	defer func() { stop(); <-done }()
	awaitCommits := func() {
		ctx, cancel := context.WithTimeout(ctx, cluster.Timeout)
		defer cancel()
		for want := commits.Load() + warmUp; commits.Load() < want; {
			if !clock.Sleep(ctx, pause) {
				b.Fatal("the client cannot commit")
			}
		}
	}
	awaitCommits()
	restart()
	awaitCommits()
	stop()
	<-done
	return longest
}
