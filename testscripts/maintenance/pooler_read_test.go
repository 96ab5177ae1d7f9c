package maintenance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// readers are clients that continuously read through the read_port of their nodes.
type readers struct {
	c       *cluster.Cluster
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex        // guards the following fields
	at       map[string]string // by node: the address of the server that served the last read
	failures []string
	longest  time.Duration
}

func startReaders(t *testing.T, c *cluster.Cluster, nodes ...string) *readers {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &readers{c: c, cancel: cancel, at: map[string]string{}}
	t.Cleanup(func() { cancel(); r.clients.Wait() })
	for _, node := range nodes {
		conn := workload.ConnectToPort(t, c, node, 6433)
		r.clients.Go(func() {
			for ctx.Err() == nil && !conn.IsClosed() {
				if r.read(conn, node) {
					conn.Close(context.Background())
					next, err := workload.TryPort(context.Background(), c, node, 6433)
					if err != nil {
						t.Errorf("a reader cannot connect to node %s again: %v", node, err)
						return
					}
					conn = next
				}
				time.Sleep(5 * time.Millisecond)
			}
			conn.Close(context.Background())
		})
	}
	return r
}

// read performs one read. It reports whether a slow query was terminated by a server shutdown. That is not a failure,
// because a shutdown waits only briefly for running queries.
func (r *readers) read(conn *pgx.Conn, node string) (stopped bool) {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	began := time.Now()
	var server string
	err := conn.QueryRow(ctx, "SELECT host(inet_server_addr()) FROM (SELECT count(*) FROM sales) AS sold").Scan(&server)
	r.mu.Lock()
	defer r.mu.Unlock()
	took := time.Since(began)
	r.longest = max(r.longest, took)
	rejection := new(pgconn.PgError)
	if errors.As(err, &rejection) && rejection.Code == "57P01" && took > 250*time.Millisecond {
		return true
	}
	if err != nil {
		r.failures = append(r.failures, fmt.Sprintf("at node %s after %s: %v", node, took, err))
		return false
	}
	r.at[node] = server
	return false
}

// await waits until each node's client reads from one of the wanted servers.
func (r *readers) await(description string, want map[string][]string) {
	r.c.Until(description, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		for node, servers := range want {
			found := false
			for _, server := range servers {
				found = found || r.at[node] == r.c.Host(server)
			}
			if !found {
				return false
			}
		}
		return true
	})
}

// close stops the clients and checks that none saw an error.
func (r *readers) close(t *testing.T) {
	t.Helper()
	r.cancel()
	r.clients.Wait()
	if len(r.failures) > 0 {
		t.Errorf("%d readers had an error:\n%s", len(r.failures), strings.Join(r.failures, "\n"))
	}
	t.Logf("the longest transaction of a reader took %s", r.longest)
}

// clientsReadAtStandbys checks reads while standbys lag, are promoted, and fail.
func clientsReadAtStandbys(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		primary := c.AwaitConverged().Primary
		standbys := cluster.Except(cluster.ABC, primary)
		local := map[string][]string{primary: standbys, standbys[0]: standbys[:1], standbys[1]: standbys[1:]}
		r := startReaders(t, c, cluster.ABC...)
		r.await("each standby serves the readers of its node", local)

		for _, node := range standbys {
			c.Exec(node, "SELECT pg_wal_replay_pause()")
		}
		c.Exec(primary, "CREATE TABLE bulk AS SELECT repeat(i::text, 300) FROM generate_series(1, 30000) AS i")
		onlyPrimary := []string{primary}
		r.await("all readers use the primary while the standbys are far behind",
			map[string][]string{"a": onlyPrimary, "b": onlyPrimary, "c": onlyPrimary})
		for _, node := range standbys {
			c.Exec(node, "SELECT pg_wal_replay_resume()")
		}
		r.await("the readers return to the standbys", local)

		c.CtlOK("switchover", "--to", standbys[0], "--auto-approve")
		c.AwaitConverged()
		now := []string{primary, standbys[1]}
		r.await("the readers leave the new primary",
			map[string][]string{standbys[0]: now, primary: now[:1], standbys[1]: now[1:]})

		c.CtlOK("reinit", standbys[1], "--auto-approve")
		c.AwaitConverged()
		r.await("the readers return to a re-cloned standby", map[string][]string{standbys[1]: now[1:]})
		r.close(t)
	}
}

// readersOfLostStandbys kills one standby while the other one is too far behind.
func readersOfLostStandbys(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		primary := c.AwaitConverged().Primary
		lost, behind := cluster.Except(cluster.ABC, primary)[0], cluster.Except(cluster.ABC, primary)[1]
		replay := c.Connect(behind) // connect now, because fetching the password needs the Raft leader, which may be killed
		defer replay.Close(context.Background())
		if _, err := replay.Exec(t.Context(), "SELECT pg_wal_replay_pause()"); err != nil {
			t.Fatal(err)
		}
		c.Exec(primary, "CREATE TABLE more_bulk AS SELECT repeat(i::text, 300) FROM generate_series(1, 30000) AS i")
		workload.AwaitReadersAt(t, c, primary, lost)
		c.KillTree(lost)
		workload.AwaitReadersAt(t, c, primary, primary)
		if _, err := replay.Exec(t.Context(), "SELECT pg_wal_replay_resume()"); err != nil {
			t.Fatal(err)
		}
		workload.AwaitReadersAt(t, c, primary, behind)
		c.Start(lost)
		c.CheckHealthy()
	}
}
