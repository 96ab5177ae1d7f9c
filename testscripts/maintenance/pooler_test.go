package maintenance

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// pooledClients is a set of clients that each write rows sequentially through a node's pooler.
type pooledClients struct {
	cancel  context.CancelFunc
	clients sync.WaitGroup
	nodes   []string
	// expiredBefore is the number of holds that had timed out when the clients started.
	expiredBefore int

	mu           sync.Mutex // guards the following fields
	acknowledged []int64    // the rows whose commit was acknowledged
	failures     []string
	longest      time.Duration
}

// startPooledClients starts the given number of clients on each node's pooler.
func startPooledClients(t *testing.T, c *cluster.Cluster, clients int, nodes ...string) *pooledClients {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	s := &pooledClients{cancel: cancel, nodes: nodes, expiredBefore: countInPoolerLogs(c, holdExpired, nodes...)}
	t.Cleanup(func() { cancel(); s.clients.Wait() })
	for i := range clients * len(nodes) {
		node := nodes[i%len(nodes)]
		conn := workload.ConnectPooled(t, c, node)
		s.clients.Go(func() {
			defer conn.Close(context.Background())
			for row := int64(i) << 32; ctx.Err() == nil; row++ {
				began := time.Now()
				err := workload.InsertSale(conn, row)
				s.record(row, time.Since(began), node, err)
				if err != nil {
					return
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	return s
}

func (s *pooledClients) record(row int64, took time.Duration, node string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longest = max(s.longest, took)
	if err != nil {
		s.failures = append(s.failures, fmt.Sprintf("at the pooler of node %s after %s: %v", node, took, err))
		return
	}
	s.acknowledged = append(s.acknowledged, row)
}

// close calls checkWrites and checkResumed.
func (s *pooledClients) close(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	s.checkWrites(t, c)
	s.checkResumed(t, c)
}

// checkResumed checks that no hold has timed out since the clients started.
func (s *pooledClients) checkResumed(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	if countInPoolerLogs(c, holdExpired, s.nodes...) > s.expiredBefore {
		t.Errorf("clients waited for %s, until the hold expired: they were never resumed", s.longest)
	}
}

// checkNoFailure stops the clients, and checks that none saw an error.
func (s *pooledClients) checkNoFailure(t *testing.T) {
	t.Helper()
	s.cancel()
	s.clients.Wait()
	if len(s.failures) > 0 {
		t.Errorf("%d clients had an error:\n%s", len(s.failures), strings.Join(s.failures, "\n"))
	}
}

// checkWrites calls checkNoFailure, and checks that each row is present exactly once.
func (s *pooledClients) checkWrites(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	s.checkNoFailure(t)
	primary := c.AwaitConverged().Primary
	conn := c.ConnectTo(primary, "shop")
	rows, err := conn.Query(t.Context(), "SELECT row FROM sales ORDER BY row")
	if err != nil {
		t.Fatal(err)
	}
	found, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(s.acknowledged)
	if !slices.Equal(found, s.acknowledged) && len(s.failures) == 0 {
		t.Errorf("%d rows exist, and %d were acknowledged", len(found), len(s.acknowledged))
	}
	t.Logf("%d transactions, the longest took %s", len(s.acknowledged), s.longest)
	if _, err := conn.Exec(t.Context(), "TRUNCATE sales"); err != nil {
		t.Fatal(err)
	}
}

// checkPoolers runs subtests on a cluster with the spec pooled.
func checkPoolers(t *testing.T, c *cluster.Cluster) {
	cluster.NeedPrograms(t, "pgbouncer")
	workload.CreateShop(t, c)
	c.Part("clients of poolers see no errors during a switchover", func(t *testing.T) {
		s := startPooledClients(t, c, 2, cluster.ABC...)
		c.CtlOK("switchover", "--auto-approve")
		c.AwaitConverged()
		switchOverWithSlowCheckpoint(t, c)
		c.AwaitConverged()
		s.close(t, c)
	})
	c.Part("clients of read_port read from a standby that is not far behind", clientsReadAtStandbys(c))
	c.Part("readers move to the primary when the standbys are lost, and return", readersOfLostStandbys(c))
	c.Part("the poolers' login function cannot be used to gain privileges", func(t *testing.T) {
		workload.ConnectPooled(t, c, "a").Close(t.Context()) // ensures that the function exists
		conn := c.ConnectTo(c.AwaitConverged().Primary, "shop")
		defer conn.Close(context.Background())
		if _, err := conn.Exec(t.Context(), `SET ROLE app;
			CREATE FUNCTION pg_temp.caller() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'it runs as %', current_user; END $$;
			CREATE TEMP VIEW pg_authid AS SELECT 0::oid AS oid, pg_temp.caller() AS rolname, NULL::text AS rolpassword,
				true AS rolcanlogin, false AS rolsuper, NULL::timestamptz AS rolvaliduntil;
			SELECT * FROM pg_catalog.ram_pooler_login('app')`); err != nil {
			t.Errorf("an unprivileged role made the function run its code: %v", err)
		}
	})
	c.Part("clients see no errors during a restart of every server", func(t *testing.T) {
		s, r := startPooledClients(t, c, 2, cluster.ABC...), startReaders(t, c, cluster.ABC...)
		changed := cluster.WithPoolers
		changed.Parameters = "max_connections = 123"
		c.Apply(changed.String())
		c.AwaitConverged()
		s.close(t, c)
		r.close(t)
	})
	c.Part("clients see no errors if a ramd is killed during a hold", func(t *testing.T) {
		for _, victim := range []string{"follower", "primary", "leader"} {
			s := startPooledClients(t, c, 2, cluster.ABC...)
			c.AwaitConverged()
			now := c.AwaitLeaderOffPrimary()
			leader := now.Raft.Leader
			follower := cluster.Except(cluster.ABC, now.Primary, leader)[0]
			killed := map[string]string{"follower": follower, "primary": now.Primary, "leader": leader}[victim]
			busy := cluster.Except(cluster.ABC, now.Primary, killed)[0]
			switchedOver := whileClientsWait(t, c, leader, busy, func() { c.Kill9(killed) })
			if killed == follower { // if its ramd returned before the choice, it could be chosen
				if c.AwaitChosenPrimary(now.Primary) == killed {
					t.Fatalf("node %s, whose ramd was killed, is the primary", killed)
				}
			}
			c.Start(killed)
			<-switchedOver
			c.AwaitConverged()
			s.close(t, c)
		}
	})
	c.Part("a pooler that was killed starts again, and a port conflict is reported", poolerStartsAgain(c))
	c.Part("poolers listen on a new port when apply ends, or apply reports why not", applyAwaitsPoolers(c))
	c.Part("planned changes are postponed for transactions if the spec requests it", openTransactionAbortsChange(c))
}

// poolerStartsAgain kills a node's PgBouncer supervisor, and temporarily occupies its port.
func poolerStartsAgain(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		const node = "b"
		var occupant net.Listener
		c.Until("the port of the pooler is free", func() (free bool) {
			if err := syscall.Kill(c.FindProcess(node, "ramd pooler write").PID, syscall.SIGKILL); err != nil {
				return false
			}
			for range 50 {
				var err error
				if occupant, err = net.Listen("tcp", c.Host(node)+":6432"); err == nil {
					return true
				}
				time.Sleep(5 * time.Millisecond)
			}
			return false
		})
		c.Await("status names the process that has the pooler's port", func(s status.Status) error {
			if !strings.Contains(strings.Join(s.Warnings, "\n"),
				"node b: applications cannot use its pooler: port 6432 is taken by process "+strconv.Itoa(os.Getpid())) {
				return fmt.Errorf("warnings: %q", s.Warnings)
			}
			return nil
		})
		occupant.Close()
		workload.ConnectPooled(t, c, node).Close(t.Context())
		c.CheckHealthy()
	}
}

func applyAwaitsPoolers(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		occupant, err := net.Listen("tcp", c.Host("b")+":6434")
		if err != nil {
			t.Fatal(err)
		}
		defer occupant.Close()
		moved := cluster.WithPoolers
		moved.Parameters = "max_connections = 123"
		moved.Cluster = strings.Replace(cluster.WithPoolers.Cluster, "6433", "6434", 1)
		r := c.TryApply(moved.String())
		for _, node := range cluster.Except(cluster.ABC, "b") {
			conn, err := net.Dial("tcp", c.Host(node)+":6434")
			if err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		if r.Code != 0 || strings.Count(r.Stderr, "applications cannot use") != 1 ||
			!strings.Contains(r.Stderr, "cannot use port 6434 of node b") {
			t.Errorf("apply: %s", r)
		}
		moved.Cluster = cluster.WithPoolers.Cluster
		c.Apply(moved.String())
	}
}

// switchOverWithSlowCheckpoint switches over from a primary whose checkpoint stalls, as if it had many dirty pages.
// Clients must not wait for the checkpoint.
func switchOverWithSlowCheckpoint(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	conn := c.Connect(c.AwaitConverged().Primary)
	defer conn.Close(context.Background())
	var checkpointer int
	var began time.Time
	const query = "SELECT pid, clock_timestamp() FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
	if err := conn.QueryRow(t.Context(), query).Scan(&checkpointer, &began); err != nil {
		t.Fatal(err)
	}
	before := countInPoolerLogs(c, holdBegan, cluster.ABC...)
	if err := syscall.Kill(checkpointer, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	resume := sync.OnceFunc(func() { _ = syscall.Kill(checkpointer, syscall.SIGCONT) })
	defer resume()
	ended := make(chan cluster.Result, 1)
	go func() { ended <- c.Ctl("switchover", "--auto-approve") }()
	c.Until("the primary runs a checkpoint for the switchover", func() (runs bool) {
		err := conn.QueryRow(t.Context(),
			"SELECT EXISTS (SELECT FROM pg_stat_activity WHERE query = 'CHECKPOINT' AND state = 'active' AND query_start > $1)", began).Scan(&runs)
		if err != nil {
			t.Fatal(err)
		}
		return runs
	})
	if countInPoolerLogs(c, holdBegan, cluster.ABC...) > before {
		t.Error("clients are held during the primary's checkpoint")
	}
	resume()
	if r := <-ended; r.Code != 0 {
		t.Errorf("ramctrl switchover: %s", r)
	}
}

// The messages that a pooler logs when it starts holding its clients, and when a hold times out.
const (
	holdBegan   = "holding clients for a planned change of the primary"
	holdExpired = "the hold timed out"
)

// countInPoolerLogs counts how often the nodes' poolers have logged a message.
func countInPoolerLogs(c *cluster.Cluster, message string, nodes ...string) (count int) {
	for _, node := range nodes {
		text, _ := os.ReadFile(filepath.Join(c.StateDir(node), "pgbouncer.log"))
		count += strings.Count(string(text), message)
	}
	return count
}

// whileClientsWait starts a switchover that must wait for a transaction on a node's pooler, injects a fault, and then
// ends the transaction. The returned channel is closed when "ramctrl switchover" exits.
//
// The request goes directly to the Raft leader. If another ramd forwarded it, killing that ramd would cancel it.
func whileClientsWait(t *testing.T, c *cluster.Cluster, leader, busy string, fault func()) <-chan struct{} {
	t.Helper()
	before, conn := map[string]int{}, workload.ConnectPooled(t, c, busy)
	for _, node := range cluster.ABC {
		before[node] = countInPoolerLogs(c, holdBegan, node)
	}
	defer conn.Close(context.Background())
	tx, err := conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		t.Log(c.CtlAt([]string{leader}, "switchover", "--auto-approve"))
	}()
	for _, node := range cluster.ABC { // a pooler whose ramd is killed before it passes on the request holds no clients
		c.Until("clients wait at the pooler of node "+node, func() bool {
			return countInPoolerLogs(c, holdBegan, node) > before[node]
		})
	}
	fault()
	if err := tx.Commit(t.Context()); err != nil {
		t.Errorf("the transaction for which the switchover had to wait: %v", err)
	}
	return ended
}
