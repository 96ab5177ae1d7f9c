package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// primaryLostUnderPoolers kills the primary while clients write through poolers. Idle clients must be unaffected, and
// the others must continue on the new primary.
func primaryLostUnderPoolers(c *Cluster) {
	c.T().Helper()
	if _, err := exec.LookPath("pgbouncer"); err != nil {
		c.T().Fatalf("%v: run .ci/install/prerequisites.sh --integration", err)
	}
	c.UseSpec(withPoolers(c.base))
	plan := c.Ctl("plan", c.ApplyFile(""))
	if !strings.Contains(plan.Stdout, "LISTEN") || strings.Contains(plan.Stdout, "not installed") {
		c.T().Errorf("the plan that adds poolers: %s", plan)
	}
	c.usePoolers(true)
	defer c.usePoolers(false)
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE TABLE sales (client int, row int); GRANT INSERT ON sales TO clerk")
	c.Part("a transaction on a lost host fails when there is a new primary", func(*testing.T) { dropsLostPrimary(c) })
	for _, f := range []struct {
		rule    string
		short   bool // it runs for each commit
		refuses bool // the host refuses connections afterwards
		inject  func(primary string)
	}{
		{"postmaster killed", true, true, c.KillPostmaster},
		{"host lost", false, false, func(p string) { c.Net.Cut(p); c.KillHost(p) }},
		{"host cut off", false, false, func(p string) { c.Net.Cut(p) }},
	} {
		c.Part(f.rule, func(t *testing.T) {
			if !f.short {
				testenv.Nightly(t)
			}
			for range repetitions() {
				injectUnderPoolers(c, f.inject, f.refuses)
			}
		})
	}
}

// dropsLostPrimary cuts off the primary's host while a pooled client waits for a result. A pooler routes to the new
// primary only after it has dropped the old connections, so the order of events shows that no TCP timeout was needed.
func dropsLostPrimary(c *Cluster) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	pooler := c.Others(old)[0]
	s := c.startPooledClients(pooler)
	s.stop()
	s.clients.Wait()
	waiting, idle := s.connect(pooler), s.connect(pooler)
	defer closeNow(idle.PgConn())
	failed := c.startSleep(old, waiting)
	c.Net.Cut(old)
	c.AwaitChosenPrimary(old)
	c.Until("the pooler routes to the new primary", func() bool {
		now, _ := c.Status()
		return slices.ContainsFunc(now.Nodes, func(n status.NodeStatus) bool {
			return n.Name == pooler && n.Pooler != nil && n.Pooler.Server != old
		})
	})
	if err := insertSale(idle, -1, 0); err != nil {
		c.T().Errorf("a client that was idle during the failover: %v", err)
	}
	select {
	case <-failed:
	case <-time.After(5 * time.Second): // only for the delivery of the error; keepalives take 25 s
		c.T().Error("the client still waits for the old primary")
	}
	c.Repair()
	c.AwaitConverged()
}

// startSleep begins a statement that returns nothing for a day, and waits until it runs on a node. The channel is
// closed when the statement has failed. The connection is closed then, or when the test ends.
func (c *Cluster) startSleep(node string, conn *pgx.Conn) (failed <-chan struct{}) {
	c.T().Helper()
	statement := fmt.Sprintf("SELECT pg_sleep(86400), %d", rand.Int64())
	ended, socket := make(chan struct{}), conn.PgConn().Conn()
	go func() {
		defer close(ended)
		_, _ = conn.PgConn().Exec(context.Background(), statement).ReadAll()
		socket.Close()
	}()
	c.T().Cleanup(func() { socket.Close(); <-ended })
	c.Until("the statement runs on node "+node, func() bool {
		return len(c.Query(node, "SELECT pid::text FROM pg_stat_activity WHERE query = '"+statement+"'")) > 0
	})
	time.Sleep(300 * time.Millisecond) // the offset of the fault: the server has acknowledged the statement
	return ended
}

// repetitions returns how often to repeat a timing-dependent fault.
func repetitions() int {
	if testenv.IsNightly() {
		return 10
	}
	return 1
}

func injectUnderPoolers(c *Cluster, inject func(primary string), refuses bool) {
	c.T().Helper()
	old := c.awaitStablePrimary()
	s := c.startPooledClients(c.Others(old)...)
	s.awaitWrites()
	idle := s.connect(c.Others(old)[0])
	defer idle.Close(context.Background())
	before, injected := c.LastEvent(), time.Now()
	inject(old)
	c.AwaitChosenPrimary(old)
	took := time.Since(injected)
	s.awaitWrites()
	if err := insertSale(idle, -1, 0); err != nil {
		c.T().Errorf("a client that was idle during the failover: %v", err)
	}
	c.Repair()
	s.stop()
	s.check(took, c.awaitGrant(before).At, refuses)
	c.AwaitConverged()
}

// awaitGrant returns the first event after seq that makes a node the primary.
func (c *Cluster) awaitGrant(seq uint64) (grant state.Event) {
	c.T().Helper()
	c.Until("an event names the new primary", func() bool {
		for _, grant = range c.Since(seq) {
			if grant.Kind == state.EventPrimary {
				return true
			}
		}
		return false
	})
	return grant
}

// usePoolers applies the initial spec with or without a pooler block, and returns the primary.
func (c *Cluster) usePoolers(pooled bool) string {
	c.T().Helper()
	s := c.base
	if pooled {
		s = withPoolers(s)
	}
	c.UseSpec(s)
	c.Apply("")
	return c.awaitStablePrimary()
}

func withPoolers(s cluster.Spec) cluster.Spec {
	s.Cluster += "  pooler {\n  }\n"
	return s
}

// pooledClients is a set of clients that write through the poolers of some nodes.
type pooledClients struct {
	c       *Cluster
	config  *pgx.ConnConfig
	nodes   []string
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex     // guards the following fields
	sales    map[string]int // successful transactions by node
	attempts []attempt
}

// attempt is one transaction of a pooled client, including the connection if it needed a new one.
type attempt struct {
	client       int
	node         string
	began, ended time.Time
	connects     bool
	err          error
}

func (c *Cluster) startPooledClients(nodes ...string) *pooledClients {
	c.T().Helper()
	ctx, stop := context.WithCancel(context.Background())
	s := &pooledClients{c: c, config: c.Superuser(), nodes: nodes, stop: stop, sales: map[string]int{}}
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

// fillPools opens a transaction on all connections simultaneously, so that PgBouncer needs no new server connections
// later. Otherwise a server login might be in progress when the primary fails, and cause additional errors.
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

// configAt returns the configuration for connecting to a node's pooler.
func (s *pooledClients) configAt(node string) *pgx.ConnConfig {
	config := at(s.config, s.c.HostOf(node), s.c.Client)
	config.Port, config.ConnectTimeout = 6432, 0
	return config
}

// connect waits until a node's pooler accepts the client. The client's role may not be known to the pooler yet.
func (s *pooledClients) connect(node string) (conn *pgx.Conn) {
	s.c.T().Helper()
	config := s.configAt(node)
	s.c.Until("the pooler of node "+node+" accepts clients", func() bool {
		var err error
		conn, err = pgx.ConnectConfig(context.Background(), config)
		return err == nil
	})
	return conn
}

func insertSale(conn *pgx.Conn, client, row int) error {
	ctx := context.Background()
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO sales VALUES ($1, $2)", client, row)
		return err
	})
}

// work writes rows until ctx is done, reconnecting after an error.
func (s *pooledClients) work(ctx context.Context, client int, node string, conn *pgx.Conn) {
	config := s.configAt(node)
	for row := 0; ctx.Err() == nil; row++ {
		began, err := time.Now(), error(nil)
		connects := conn == nil
		if connects {
			conn, err = pgx.ConnectConfig(context.Background(), config)
		}
		if err == nil {
			err = insertSale(conn, client, row)
		}
		s.record(attempt{client, node, began, time.Now(), connects, err})
		if err != nil && conn != nil {
			_ = conn.Close(context.Background())
			conn = nil
		}
		clock.Sleep(ctx, 10*time.Millisecond)
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

func (s *pooledClients) record(a attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts = append(s.attempts, a)
	if a.err == nil {
		s.sales[a.node]++
	}
}

// awaitWrites waits until clients have written through each pooler.
func (s *pooledClients) awaitWrites() {
	s.c.T().Helper()
	for _, node := range s.nodes {
		written := func() int {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.sales[node]
		}
		enough := written() + 50
		s.c.Until("clients write through the pooler of node "+node, func() bool { return written() >= enough })
	}
}

// firstSuccesses returns, by node, the end of the first successful attempt that matches. The clients must have stopped.
func (s *pooledClients) firstSuccesses(matches func(attempt) bool) map[string]time.Time {
	first := map[string]time.Time{}
	for _, a := range s.attempts {
		if _, found := first[a.node]; !found && a.err == nil && matches(a) {
			first[a.node] = a.ended
		}
	}
	return first
}

// check waits for the stopped clients and counts their failures. A client may lose only its running transaction and the
// transactions that it begins during the crash. This limit does not apply if the failover took so long that PgBouncer
// timed out.
//
// granted is the time at which the new primary was chosen. After PgBouncer loads the address of that primary, it
// rejects clients until its first login there succeeds (see cmd/internal/routing/pooler/pgbouncer/DESIGN.md). The
// number of these rejections depends only on the speed of the machine, so they are not counted. If the old
// primary refuses connections, the rejections begin with its crash.
func (s *pooledClients) check(failover time.Duration, granted time.Time, refuses bool) {
	t := s.c.T()
	t.Helper()
	s.clients.Wait()
	// PgBouncer authenticates new clients through a pool of its own, which can recover later than that of the clients.
	transacts := s.firstSuccesses(func(a attempt) bool { return a.began.After(granted) })
	admits := s.firstSuccesses(func(a attempt) bool { return a.connects && a.ended.After(granted) })
	failed, rejected := map[int]int{}, 0
	for _, a := range s.attempts {
		if a.err == nil {
			continue
		}
		t.Logf("client %d at the pooler of node %s, %s to %s: %v", a.client, a.node, timeOfDay(a.began), timeOfDay(a.ended), a.err)
		if strings.Contains(a.err.Error(), "login has been failing") {
			isRecovering := a.began.Before(transacts[a.node]) || a.began.Before(admits[a.node])
			if (refuses || a.ended.After(granted)) && isRecovering {
				continue
			}
			rejected++
		}
		failed[a.client]++
	}
	t.Logf("%v transactions; the new primary was chosen at %s", s.sales, timeOfDay(granted.Local()))
	if failover > 10*time.Second {
		return
	}
	// A login that is in progress at the crash fails, and PgBouncer then rejects the next clients too.
	if rejected > len(failed) {
		t.Error("clients were rejected although a new primary was available soon")
	}
	for client, count := range failed {
		if count > 3 {
			t.Errorf("%d transactions of client %d failed", count, client)
		}
	}
}
