package instance

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Clients drains and ends client connections around planned interruptions.
type Clients struct {
	*installation
	process  *Process
	sessions *Sessions
}

const (
	// transactionGrace is how long the open transactions of readers may take to finish before a stop.
	transactionGrace = 250 * time.Millisecond
	// readersGrace is how long poolers may take to redirect read-only clients to another server. A server that does not
	// respond within poolerQueryTimeout is assumed to have no poolers.
	readersGrace       = 2 * time.Second
	poolerQueryTimeout = time.Second
)

// DrainReaders makes poolers redirect their read-only clients to other servers before this server stops, and gives
// short transactions time to finish. It does nothing on a primary.
//
// Poolers monitor the server through sessions of poolerRole with the application_name "ramd". DrainReaders terminates
// these sessions, which the poolers treat as the loss of the server. Each pooler reconnects once its clients have
// moved, and DrainReaders waits for these new sessions.
func (c *Clients) DrainReaders(ctx context.Context, poolerRole string) error {
	const sessions = "FROM pg_stat_activity WHERE usename = $1 AND application_name = 'ramd' AND "
	var terminated []int32
	limited, stop := context.WithTimeout(ctx, poolerQueryTimeout)
	defer stop()
	err := c.sessions.withSession(limited, func(conn *pgx.Conn) error {
		return conn.QueryRow(limited,
			"SELECT array_agg(pid) FILTER (WHERE pg_terminate_backend(pid)) "+sessions+"pg_is_in_recovery()", poolerRole).Scan(&terminated)
	})
	if err != nil || len(terminated) == 0 {
		return err
	}
	c.await(ctx, readersGrace, "SELECT count(*) >= cardinality($2::int[]) "+sessions+"pid <> ALL ($2)", poolerRole, terminated)
	c.awaitTransactions(ctx)
	return ctx.Err()
}

// awaitTransactions waits briefly until no client is in a transaction.
func (c *Clients) awaitTransactions(ctx context.Context) {
	c.await(ctx, transactionGrace, `SELECT NOT EXISTS (SELECT FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND state <> 'idle' AND pid <> pg_backend_pid())`)
}

// await polls a query until it returns true or limit expires.
func (c *Clients) await(ctx context.Context, limit time.Duration, query string, args ...any) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// An error means that the timeout expired or the server is unreachable.
	_ = c.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		for {
			var done bool
			err := conn.QueryRow(ctx, query, args...).Scan(&done)
			if err != nil || done {
				return err
			}
			if err := sleep(ctx, awaitInterval); err != nil {
				return err
			}
		}
	})
}

// TransactionStarts returns the start time of the current transaction of each backend in pids, keyed by process ID.
// Backends without an open transaction are omitted.
func (c *Clients) TransactionStarts(ctx context.Context, pids []int) (map[int]time.Time, error) {
	starts := map[int]time.Time{}
	err := c.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, "SELECT pid, xact_start FROM pg_stat_activity WHERE pid = ANY($1) AND xact_start IS NOT NULL", pids)
		var pid int
		var start time.Time
		_, err := pgx.ForEachRow(rows, []any{&pid, &start}, func() error {
			starts[pid] = start
			return nil
		})
		return err
	})
	return starts, err
}

// awaitInterval is the polling interval of await.
const awaitInterval = 10 * time.Millisecond
