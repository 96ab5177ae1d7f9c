package maintenance

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// reserve runs ramctrl nodes reserve until it succeeds.
func reserve(c *cluster.Cluster, node string, flags ...string) {
	c.T().Helper()
	c.CtlOK(append([]string{"nodes", "reserve", node, "--wait", c.Timeout().String()}, flags...)...)
}

// awaitRefusal waits until a node's host must not go down for a reason with the given code. A busy machine can cause
// other reasons for a moment. It fails the test if the host can go down.
func awaitRefusal(t *testing.T, c *cluster.Cluster, node string, code state.Code) {
	t.Helper()
	c.Until(fmt.Sprintf("node %s is refused with the code %s", node, code), func() bool {
		r := c.Ctl("nodes", "reserve", node, "-o", "json")
		if r.Code != 1 {
			t.Fatalf("the reservation of node %s: %s", node, r)
		}
		var out struct{ Problems state.Reasons }
		if err := json.Unmarshal([]byte(r.Stdout), &out); err != nil {
			return false // there is no Raft leader
		}
		return slices.ContainsFunc(out.Problems, func(r state.Reason) bool { return r.Code == code })
	})
}

// reserveAtOnce has each node request a reservation from its own ramd, and returns those that have got one.
func reserveAtOnce(c *cluster.Cluster, nodes ...string) (granted []string) {
	results := make([]cluster.Result, len(nodes))
	var requests sync.WaitGroup
	for i, node := range nodes {
		requests.Go(func() { results[i] = c.CtlAt([]string{node}, "nodes", "reserve", node) })
	}
	requests.Wait()
	for i, r := range results {
		if r.Code == 0 {
			granted = append(granted, nodes[i])
		}
	}
	return granted
}

func TestHostsWithPoolersGoDownOneAtATime(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	c := cluster.NewHealthy(t, cluster.WithPoolers)
	workload.CreateShop(t, c)

	c.Part("a primary that would not switch over is refused", func(t *testing.T) {
		awaitRefusal(t, c, "a", state.CodeSwitchoverRequired)
	})
	c.Part("a dry run and an expired reservation exclude no other host", func(*testing.T) {
		reserve(c, "b", "--dry-run")
		reserve(c, "c", "--for", "1ms")
		reserve(c, "b", "--dry-run")
	})
	var granted []string
	c.Part("only one of two hosts that ask at once can go down", func(t *testing.T) {
		c.Until("a host can go down", func() bool {
			granted = reserveAtOnce(c, "b", "c")
			return len(granted) > 0
		})
		if len(granted) > 1 {
			t.Fatal("both hosts can go down")
		}
	})
	first := granted[0]
	second := cluster.Except(cluster.ABC, "a", first)[0]
	c.Part("pooled clients see no error when the host shuts down", func(t *testing.T) {
		others := startPooledClients(t, c, 1, "a", second)
		disconnected := commitUntilDisconnected(t, workload.ConnectPooled(t, c, first))
		shutDownDuringTransaction(t, c, first)
		if err := <-disconnected; err != nil {
			t.Errorf("a client of the host's own pooler was interrupted in a transaction: %v", err)
		}
		others.checkNoFailure(t)
	})
	c.Part("the next host waits for the reservation, and then for the node", func(t *testing.T) {
		awaitRefusal(t, c, second, state.CodeNodeReserved)
		c.CtlOK("nodes", "reserve", first, "--release")
		awaitRefusal(t, c, second, state.CodeNodeUnhealthy)
		reserve(c, first, "--dry-run") // a host that is down may be rebooted
		c.Start(first)
		reserve(c, second)
	})
}

// commitUntilDisconnected runs one transaction after another. The channel receives nil when a transaction cannot begin,
// or the error of one that has begun.
func commitUntilDisconnected(t *testing.T, conn *pgx.Conn) <-chan error {
	result := make(chan error, 1)
	go func() {
		defer close(result)
		for {
			if _, err := conn.Exec(t.Context(), "BEGIN"); err != nil {
				return
			}
			if _, err := conn.Exec(t.Context(), "SELECT pg_sleep(0.05); COMMIT"); err != nil {
				result <- err
				return
			}
		}
	}()
	return result
}

// shutDownDuringTransaction stops a node as the shutdown of its host does. A transaction that is open on its pooler must
// commit, and a client that connects afterwards must continue with the next host of its connection string.
func shutDownDuringTransaction(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	tx, err := workload.ConnectPooled(t, c, node).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), "CREATE TABLE committed ()"); err != nil {
		t.Fatal(err)
	}
	c.BeginSignal(syscall.SIGPWR, node)
	c.Until("the pooler drains its clients", func() bool { return countInPoolerLogs(c, "draining the clients", node) > 0 })

	if err := tx.Commit(t.Context()); err != nil {
		t.Errorf("the open transaction has failed: %v", err)
	}
	c.AwaitExit(node)
	uri := fmt.Sprintf("postgres://app:secret@%s:6432,%s:6432/shop?default_query_exec_mode=exec", c.Host(node), c.Host("a"))
	late, err := pgx.Connect(t.Context(), uri)
	if err != nil {
		t.Fatalf("the new client has failed: %v", err)
	}
	defer late.Close(t.Context())
	if _, err := late.Exec(t.Context(), "DROP TABLE committed"); err != nil {
		t.Errorf("the new client has failed: %v", err)
	}
}
