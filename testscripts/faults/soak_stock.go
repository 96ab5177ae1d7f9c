package faults

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest/soaksql"
)

// stockClients are one client on the host of each data node, which uses only that node, even if it is cut off. Each
// reads the table stock through its index. If its server accepts writes, it also deletes rows in transactions that stay
// open for up to a second, and so span most checkpoints, and it cancels each commit that waits for a standby.
//
// The clients have no ledger. They leave the traces in data pages that the check promotion searches for.
type stockClients struct {
	sessions []*session
	resumes  atomic.Int64 // the end of the latest suspend, in Unix nanoseconds
}

// startStockClients starts the clients for the current members.
func (s *soak) startStockClients() *stockClients {
	clients := &stockClients{}
	for _, node := range s.dataNodes() {
		config := at(s.Superuser(), s.HostOf(node), s.HostOf(node))
		config.User, config.Password = "app", "secret"
		client := &session{}
		pace := Pace{Every: 500 * time.Millisecond, Timeout: 3 * time.Second}
		client.start(s.Cluster, pace, "stock", config, func(ctx context.Context) {
			client.each(ctx, func(conn *pgconn.PgConn) bool { return clients.work(ctx, client, conn) })
		})
		clients.sessions = append(clients.sessions, client)
	}
	return clients
}

// suspend makes the clients begin no write for a duration. They continue to read.
func (c *stockClients) suspend(duration time.Duration) {
	c.resumes.Store(time.Now().Add(duration).UnixNano())
}

// stop stops the clients, and waits for them.
func (c *stockClients) stop() {
	for _, client := range c.sessions {
		client.stop()
	}
	for _, client := range c.sessions {
		client.end()
	}
}

// commitTimeout is how long a stock client lets a commit wait.
const commitTimeout = 300 * time.Millisecond

// work reads the table, and may then delete rows. It reports whether the connection can be reused.
func (c *stockClients) work(ctx context.Context, client *session, conn *pgconn.PgConn) (reusable bool) {
	if read := client.do(conn, indexScan+soaksql.ReadStock); !read.reusable {
		return false
	}
	standby := client.do(conn, "SELECT pg_is_in_recovery()")
	if standby.value != "f" || time.Now().UnixNano() < c.resumes.Load() {
		return standby.reusable
	}
	deleted := client.do(conn, "BEGIN; "+soaksql.DeleteStock(rand.Uint64()))
	if !deleted.reusable {
		return false
	}
	clock.Sleep(ctx, rand.N(time.Second))
	canceled := make(chan struct{})
	timer := time.AfterFunc(commitTimeout, func() {
		defer close(canceled)
		attempt, cancel := context.WithTimeout(ctx, client.pace.Timeout)
		defer cancel()
		_ = conn.CancelRequest(attempt) // the commit has a timeout of its own
	})
	committed := client.do(conn, "COMMIT")
	if !timer.Stop() {
		<-canceled
	}
	return committed.reusable
}
