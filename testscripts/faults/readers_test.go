package faults

import (
	"context"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
)

// readersLoseTheirHost partitions a standby to which the primary's pooler routes readers. Every reader must continue
// elsewhere during the partition instead of hanging, which needs the supervisor to end the transactions there.
func readersLoseTheirHost(c *Cluster) {
	c.T().Helper()
	if _, err := exec.LookPath("pgbouncer"); err != nil {
		c.T().Fatalf("%v: run .ci/install/prerequisites.sh --integration", err)
	}
	withPoolers := c.base
	withPoolers.Cluster += "  pooler {\n    read_port = 6433\n  }\n"
	c.UseSpec(withPoolers)
	c.Apply("")
	defer func() {
		c.UseSpec(c.base)
		c.Apply("")
	}()
	c.ExecPrimary("CREATE ROLE reader LOGIN PASSWORD 'secret'")
	config := at(c.Superuser(), c.HostOf(c.awaitStablePrimary()), c.Client)
	config.User, config.Password, config.Port, config.ConnectTimeout = "reader", "secret", 6433, 0
	config.DefaultQueryExecMode = pgx.QueryExecModeExec

	ctx, stop := context.WithCancel(c.T().Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var mu sync.Mutex
	reads := make([]map[string]int, 4) // by reader and server address; guarded by mu
	for i := range reads {
		reads[i] = map[string]int{}
		clients.Go(func() {
			for ; ctx.Err() == nil; clock.Sleep(ctx, 10*time.Millisecond) {
				if server, err := readOnce(ctx, config); err == nil {
					mu.Lock()
					reads[i][server]++
					mu.Unlock()
				}
			}
		})
	}
	// awaitReads waits until every reader has completed 20 more reads at the given nodes, which is enough to use all
	// connections of the pool.
	awaitReads := func(description string, nodes ...string) {
		c.T().Helper()
		mu.Lock()
		for _, counts := range reads {
			clear(counts)
		}
		mu.Unlock()
		c.Until(description, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return !slices.ContainsFunc(reads, func(counts map[string]int) bool {
				sum := 0
				for _, node := range nodes {
					sum += counts[c.Host(node)]
				}
				return sum < 20
			})
		})
	}
	nodes := c.Nodes()
	next := (slices.Index(nodes, c.Primary()) + 1) % len(nodes)
	lost := nodes[next]
	awaitReads("all clients read from the standby that will be lost", lost)
	c.Net.Cut(lost)
	awaitReads("all clients read from another server", c.Others(lost)...)
	c.Net.Heal()
	awaitReads("all clients return to the standby", lost)
}

// readOnce connects and returns the address of the server that responded.
func readOnce(ctx context.Context, config *pgx.ConnConfig) (server string, err error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	err = conn.QueryRow(ctx, "SELECT host(inet_server_addr())").Scan(&server)
	return server, err
}
