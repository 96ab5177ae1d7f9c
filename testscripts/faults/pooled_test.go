package faults

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/cluster"
)

// primaryLostUnderPoolers loses the primary while clients write through poolers. Only transactions that ran there may fail.
func primaryLostUnderPoolers(c *Cluster) {
	c.T().Helper()
	if _, err := exec.LookPath("pgbouncer"); err != nil {
		c.T().Fatalf("%v: run .ci/prerequisites.sh", err)
	}
	c.UseSpec(withPoolers(c.base))
	if plan := c.Ctl("plan", c.ApplyFile("")); !strings.Contains(plan.Stdout, "LISTEN") || strings.Contains(plan.Stdout, "not installed") {
		c.T().Errorf("the plan that adds poolers: %s", plan)
	}
	c.usePoolers(true)
	defer c.usePoolers(false)
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE TABLE sales (client int, row int); GRANT INSERT ON sales TO clerk")
	for _, f := range []struct {
		rule   string
		short  bool // it runs always
		strike func(primary string)
	}{
		{"postmaster killed", true, c.KillPostmaster},
		{"host lost", false, func(p string) { c.Net.Cut(p); c.KillHost(p) }},
		{"host cut off", false, func(p string) { c.Net.Cut(p) }},
	} {
		c.Part(f.rule, func(t *testing.T) {
			if !f.short {
				thorough(t)
			}
			for range repetitions() {
				strikeUnderPoolers(c, f.strike)
			}
		})
	}
}

// repetitions is how often a fault is repeated whose outcome depends on its moment.
func repetitions() int {
	if isThorough() {
		return 10
	}
	return 1
}

func strikeUnderPoolers(c *Cluster, strike func(primary string)) {
	c.T().Helper()
	old := c.settled()
	s := c.openShop(c.Others(old)...)
	s.awaitSales()
	idle := s.connect(c.Others(old)[0])
	defer idle.Close(context.Background())
	struck := time.Now()
	strike(old)
	c.AwaitNewPrimary(old)
	took := time.Since(struck)
	s.awaitSales()
	if err := sell(idle, -1, 0); err != nil {
		c.T().Errorf("a client that was idle meanwhile: %v", err)
	}
	c.Mend()
	s.close(took)
	c.AwaitConverged()
}

// usePoolers applies the spec of New with a pooler block or without one, and returns the primary.
func (c *Cluster) usePoolers(pooled bool) string {
	c.T().Helper()
	s := c.base
	if pooled {
		s = withPoolers(s)
	}
	c.UseSpec(s)
	c.Apply("")
	return c.settled()
}

func withPoolers(s cluster.Spec) cluster.Spec {
	s.Cluster += "  pooler {\n  }\n"
	return s
}

// shop are clients that write through the poolers of some nodes.
type shop struct {
	c       *Cluster
	config  *pgx.ConnConfig
	nodes   []string
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex     // guards what follows
	sales    map[string]int // by node
	failures []string
	failed   map[int]int // how many of them each client had
	longest  time.Duration
}

func (c *Cluster) openShop(nodes ...string) *shop {
	c.T().Helper()
	ctx, stop := context.WithCancel(context.Background())
	s := &shop{c: c, config: c.Superuser(), nodes: nodes, stop: stop, sales: map[string]int{}, failed: map[int]int{}}
	c.T().Cleanup(func() { stop(); s.clients.Wait() })
	s.config.User, s.config.Password = "clerk", "secret"
	s.config.DefaultQueryExecMode = pgx.QueryExecModeExec
	conns := make([]*pgx.Conn, 10*len(nodes))
	for client := range conns {
		conns[client] = s.connect(nodes[client%len(nodes)])
	}
	c.must(fillPools(conns))
	for client, conn := range conns {
		s.clients.Go(func() { s.work(ctx, client, nodes[client%len(nodes)], conn) })
	}
	return s
}

// fillPools has each client in a transaction at the same time, so that PgBouncer needs no more connections later. If it was logging in
// when the primary is struck, that login would fail.
func fillPools(conns []*pgx.Conn) error {
	ctx := context.Background()
	for _, statement := range []string{"BEGIN", "COMMIT"} {
		for _, conn := range conns {
			if _, err := conn.Exec(ctx, statement); err != nil {
				return err
			}
		}
	}
	return nil
}

// configAt is how clients connect to the pooler of a node.
func (s *shop) configAt(node string) *pgx.ConnConfig {
	config := at(s.config, s.c.HostOf(node), s.c.Client)
	config.Port, config.ConnectTimeout = 6432, 0
	return config
}

// connect waits until the pooler of a node lets clients in, which may have yet to learn of the role.
func (s *shop) connect(node string) (conn *pgx.Conn) {
	s.c.T().Helper()
	config := s.configAt(node)
	s.c.until("the pooler of node "+node+" lets clients in", func() bool {
		var err error
		conn, err = pgx.ConnectConfig(context.Background(), config)
		return err == nil
	})
	return conn
}

func sell(conn *pgx.Conn, client, row int) error {
	ctx := context.Background()
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO sales VALUES ($1, $2)", client, row)
		return err
	})
}

// work writes rows until ctx ends. After an error, the client connects again.
func (s *shop) work(ctx context.Context, client int, node string, conn *pgx.Conn) {
	config := s.configAt(node)
	for row := 0; ctx.Err() == nil; row++ {
		began, err := time.Now(), error(nil)
		if conn == nil {
			conn, err = pgx.ConnectConfig(context.Background(), config)
		}
		if err == nil {
			err = sell(conn, client, row)
		}
		s.note(client, node, time.Since(began), err)
		if err != nil && conn != nil {
			_ = conn.Close(context.Background())
			conn = nil
		}
		sleep(ctx, 10*time.Millisecond)
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

func (s *shop) note(client int, node string, took time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longest = max(s.longest, took)
	if err == nil {
		s.sales[node]++
		return
	}
	s.failed[client]++
	s.failures = append(s.failures, fmt.Sprintf("at the pooler of node %s after %s: %v", node, took, err))
}

// awaitSales waits until clients have written through each pooler.
func (s *shop) awaitSales() {
	s.c.T().Helper()
	for _, node := range s.nodes {
		sold := func() int {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.sales[node]
		}
		enough := sold() + 50
		s.c.until("clients write through the pooler of node "+node, func() bool { return sold() >= enough })
	}
}

// close ends the clients. Each may have lost the transaction that was running, and those that it began within the milliseconds of the
// crash, but no other, unless the failover took so long that PgBouncer gave up.
func (s *shop) close(failover time.Duration) {
	s.c.T().Helper()
	s.stop()
	s.clients.Wait()
	failures := strings.Join(s.failures, "\n")
	s.c.T().Logf("%v transactions, the longest took %s; %d failed:\n%s", s.sales, s.longest, len(s.failures), failures)
	if failover > 10*time.Second {
		return
	}
	// A login that was under way at the crash fails, and the next clients with it.
	if strings.Count(failures, "login has been failing") > len(s.failed) {
		s.c.T().Error("clients were turned away although there was a new primary soon")
	}
	for client, failed := range s.failed {
		if failed > 3 {
			s.c.T().Errorf("%d transactions of client %d failed", failed, client)
		}
	}
}
