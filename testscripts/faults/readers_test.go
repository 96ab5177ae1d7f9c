package faults

import (
	"context"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// readersLoseTheirHost cuts off the standby to which the pooler of the primary's node leads its readers.
func readersLoseTheirHost(c *Cluster) {
	c.T().Helper()
	if _, err := exec.LookPath("pgbouncer"); err != nil {
		c.T().Fatalf("%v: run .ci/prerequisites.sh", err)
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
	config := at(c.Superuser(), c.HostOf(c.settled()), c.Client)
	config.User, config.Password, config.Port, config.ConnectTimeout = "reader", "secret", 6433, 0
	config.DefaultQueryExecMode = pgx.QueryExecModeExec

	ctx, stop := context.WithCancel(c.T().Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var mu sync.Mutex
	server, longest := "", time.Duration(0) // what the last reader has read, and how long any has waited; guarded by mu
	for range 4 {
		clients.Go(func() {
			for served := (time.Time{}); ctx.Err() == nil; sleep(ctx, 10*time.Millisecond) {
				at, err := readOnce(ctx, config)
				if err != nil {
					continue
				}
				mu.Lock()
				if !served.IsZero() {
					longest = max(longest, time.Since(served))
				}
				server = at
				mu.Unlock()
				served = time.Now()
			}
		})
	}
	readsAt := func(names ...string) string {
		mu.Lock()
		defer mu.Unlock()
		for _, name := range names {
			if server == c.Host(name) {
				return name
			}
		}
		return ""
	}
	nodes := c.Nodes()
	next := (slices.Index(nodes, c.Primary()) + 1) % len(nodes)
	lost := nodes[next] // where readers are unless it is lost
	c.until("clients read at the standby that is next in the spec", func() bool { return readsAt(lost) != "" })
	c.Net.Cut(lost)
	c.until("clients read elsewhere", func() bool { return readsAt(c.Others(lost)...) != "" })
	time.Sleep(10 * time.Second) // in which the connections to the lost host end
	c.Net.Heal()
	c.until("they come back", func() bool { return readsAt(lost) != "" })
	mu.Lock()
	defer mu.Unlock()
	c.T().Logf("a reader has waited for %s", longest)
	if longest > 12*time.Second {
		c.T().Errorf("a reader has waited for %s because of a lost host", longest)
	}
}

// readOnce connects and returns the address of the server that has answered.
func readOnce(ctx context.Context, config *pgx.ConnConfig) (server string, err error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	err = conn.QueryRow(ctx, "SELECT host(inet_server_addr())").Scan(&server)
	return server, err
}
