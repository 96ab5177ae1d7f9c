package maintenance

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/testscripts/cluster"
)

// BenchmarkRestartPrimary alternately measures how long commits pause during ramctrl restart of the primary and during
// pg_ctl restart. Both primaries wait for one of two standbys, which retry every 100 ms. It reports the medians and
// their ratio.
//
// During a restart the guard normally drops the SYN packets of new clients, which then retransmit after one second
// instead of getting errors; see pg/DESIGN.md. This client is exempt, because it shares the standbys' loopback address.
func BenchmarkRestartPrimary(b *testing.B) {
	const rounds = 9
	for b.Loop() {
		c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		primary := c.AwaitConverged().Primary
		managed := c.Connect(primary).Config()
		h, plain := synchronousManual(b)
		var ram, pgCtl []time.Duration
		for range rounds {
			ram = append(ram, commitGap(b, managed, func() { c.CtlOK("restart", primary, "--auto-approve") }))
			c.AwaitConverged()
			pgCtl = append(pgCtl, commitGap(b, plain, func() {
				h.Run("pg_ctl", "-D", filepath.Join(h.Dir, "a"), "-w", "-s", "-l", filepath.Join(h.Dir, "a.log"), "restart")
			}))
		}
		b.Logf("ram: %v\npg_ctl: %v", ram, pgCtl)
		slices.Sort(ram)
		slices.Sort(pgCtl)
		b.ReportMetric(ram[rounds/2].Seconds(), "s-ram")
		b.ReportMetric(pgCtl[rounds/2].Seconds(), "s-pg_ctl")
		b.ReportMetric(ram[rounds/2].Seconds()/pgCtl[rounds/2].Seconds(), "ratio")
		b.ReportMetric(0, "ns/op")
	}
}

// BenchmarkRestartAgainstSwitchover alternately measures how long commits pause during a restart of the primary and
// during a switchover. It reports the medians and their ratio. The client is not held, as in BenchmarkRestartPrimary.
func BenchmarkRestartAgainstSwitchover(b *testing.B) {
	const rounds = 9
	for b.Loop() {
		c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		config := c.Connect(cluster.ABC[0]).Config()
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
		config.Fallbacks = nil
		for _, name := range cluster.ABC[1:] {
			other := c.Connect(name).Config()
			config.Fallbacks = append(config.Fallbacks,
				&pgconn.FallbackConfig{Host: other.Host, Port: other.Port, TLSConfig: other.TLSConfig})
		}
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

// synchronousManual starts a primary "a" with two synchronous standbys, and returns its connection parameters.
func synchronousManual(b *testing.B) (cluster.ManualServer, *pgx.ConnConfig) {
	h, ports := cluster.NewManualServer(b), cluster.FreePorts(b, len(cluster.ABC))
	conninfo := fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres", ports[0])
	h.Run("initdb", "-D", filepath.Join(h.Dir, "a"), "--data-checksums", "-A", "trust", "-U", "postgres")
	h.Configure("a", "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nshared_buffers = '16MB'\n"+
		"wal_retrieve_retry_interval = '100ms'\nsynchronous_standby_names = 'ANY 1 (b, c)'\n")
	for i, name := range cluster.ABC {
		dir := filepath.Join(h.Dir, name)
		if i > 0 {
			h.Run("pg_basebackup", "-D", dir, "-c", "fast", "-R", "-d", conninfo+" application_name="+name)
		}
		h.Configure(name, fmt.Sprintf("port = %d\n", ports[i]))
		h.Start(name)
		b.Cleanup(func() { h.Run("pg_ctl", "-D", dir, "-m", "immediate", "-w", "-s", "stop") })
	}
	config, err := pgx.ParseConfig(conninfo)
	if err != nil {
		b.Fatal(err)
	}
	return h, config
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
