package maintenance

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

func TestPoolerSpreadsReaders(t *testing.T) { poolerSpreadsReaders(t) }

func TestNewestPoolerSpreadsReaders(t *testing.T) {
	testenv.Nightly(t)
	if newest := os.Getenv("RAM_TEST_PGBOUNCER"); newest != "" {
		t.Setenv("PATH", filepath.Dir(newest)+":"+os.Getenv("PATH"))
	}
	poolerSpreadsReaders(t)
}

const serverQuery = "SELECT host(inet_server_addr())"

// poolerSpreadsReaders connects all readers to the pooler of one standby, as an endpoint does.
func poolerSpreadsReaders(t *testing.T) {
	cluster.NeedPrograms(t, "pgbouncer")
	s := cluster.ThreeNodes
	s.Cluster = "pooler {\nread_port = 6433\nmax_lag = \"1MB\"\n}\nendpoint {\nnames = [\"db.example.org\"]\n}\n"
	c := cluster.NewHealthy(t, s)
	workload.CreateShop(t, c)
	primary := c.AwaitConverged().Primary
	local, remote := cluster.Except(cluster.ABC, primary)[0], cluster.Except(cluster.ABC, primary)[1]
	connect := func() *pgx.Conn {
		conn := workload.ConnectToPort(t, c, local, 6433)
		t.Cleanup(func() { conn.Close(context.Background()) })
		return conn
	}
	reader := connect()

	// awaitShare waits until the remote standby gets a share of 100 transactions, and the local one all others.
	awaitShare := func(description string, least, most int) {
		t.Helper()
		c.Until(description, func() bool {
			counts := map[string]int{}
			for range 100 {
				var server string
				if err := reader.QueryRow(t.Context(), serverQuery).Scan(&server); err != nil {
					t.Logf("%s: %v", description, err)
					reader = connect()
					return false
				}
				counts[server]++
			}
			share := counts[c.Host(remote)]
			return least <= share && share <= most && share+counts[c.Host(local)] == 100
		})
	}
	// beginAt returns a client that is in a transaction on a standby.
	beginAt := func(node string) *pgx.Conn {
		t.Helper()
		conn := connect()
		c.Until("a transaction begins on node "+node, func() bool {
			results, err := conn.PgConn().Exec(t.Context(), "BEGIN; "+serverQuery).ReadAll()
			if err == nil && string(results[1].Rows[0][0]) == c.Host(node) {
				return true
			}
			if _, err := conn.Exec(t.Context(), "ROLLBACK"); err != nil {
				conn = connect()
			}
			return false
		})
		return conn
	}

	awaitShare("each standby gets 40 to 60% of the transactions", 40, 60)
	for _, node := range []string{local, remote} {
		conn := beginAt(node)
		if encrypted := c.Query(node, "SELECT bool_and(ssl)::text FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) "+
			"WHERE usename = 'app'"); encrypted[0] != "true" {
			t.Errorf("a connection to node %s does not use TLS", node)
		}
		cancelStatement(t, c, conn)
	}

	c.Exec(remote, "SELECT pg_wal_replay_pause()")
	c.Exec(primary, "CREATE TABLE bulk AS SELECT repeat(i::text, 300) FROM generate_series(1, 3000) AS i")
	awaitShare("a lagging standby gets none", 0, 0)
	c.Exec(remote, "SELECT pg_wal_replay_resume()")
	awaitShare("it gets its share again", 40, 60)

	idle, unaffected := connect(), beginAt(local)
	c.KillTree(remote)
	awaitShare("a lost standby gets none", 0, 0)
	if _, err := unaffected.Exec(t.Context(), "SELECT 1; COMMIT"); err != nil {
		t.Errorf("the loss of a standby has ended a transaction on the other one: %v", err)
	}
	if err := idle.Ping(t.Context()); err != nil {
		t.Errorf("the loss of a standby has affected an idle client: %v", err)
	}
}

// cancelStatement checks that a client can cancel a statement, and ends its transaction.
func cancelStatement(t *testing.T, c *cluster.Cluster, conn *pgx.Conn) {
	t.Helper()
	ended := make(chan error, 1)
	go func() {
		_, err := conn.PgConn().Exec(t.Context(), "SELECT pg_sleep(3600)").ReadAll()
		ended <- err
	}()
	c.Until("the statement is canceled", func() bool {
		_ = conn.PgConn().CancelRequest(t.Context()) // it has no effect before the statement has begun
		return len(ended) > 0
	})
	const queryCanceled = "57014"
	err := <-ended
	if failed, ok := errors.AsType[*pgconn.PgError](err); !ok || failed.Code != queryCanceled {
		t.Errorf("the statement ended with %v", err)
	}
	_, _ = conn.Exec(t.Context(), "ROLLBACK") // a late request may cancel this too
}
