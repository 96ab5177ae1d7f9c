package instance

import (
	"context"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/guard"
)

// Clients holds and drains client connections around planned interruptions.
type Clients struct {
	*installation
	process  *Process
	sessions *Sessions
}

// Before a restart, clients that have just connected get shortestGrace to log in. Transactions get up to
// longestGrace to end.
const (
	shortestGrace = 50 * time.Millisecond
	longestGrace  = 300 * time.Millisecond
	// readersGrace is how long poolers may take to lead readers to another server. A server that does not answer within
	// watchersLimit has none.
	readersGrace  = 2 * time.Second
	watchersLimit = time.Second
	// checkpointLimit is how long a restart waits for the checkpoint before it. A server whose disk hangs may never do one, and is
	// perhaps restarted for that reason.
	checkpointLimit = time.Minute
)

// HoldClients makes new clients wait for a restart that the caller is about to begin, and lets
// short transactions end. It does a checkpoint before, so that the shutdown is short. StartOptions.Hold
// makes clients wait until the server accepts them again. If HoldClients returns an error, new
// clients are refused during the restart.
func (c *Clients) HoldClients(ctx context.Context, h guard.Hold) error {
	limited, stop := context.WithTimeout(ctx, checkpointLimit)
	err := c.checkpointFirst(limited)
	stop()
	if err != nil {
		c.logger.Warn().Err(err).Msg("could not do a checkpoint before the restart, which may take longer")
	}
	client := c.process.runningGuard()
	if client == nil {
		return guard.ErrNoGuard
	}
	if err := client.Hold(ctx, h); err != nil {
		return err
	}
	if err := sleep(ctx, shortestGrace); err != nil {
		return err
	}
	c.awaitTransactions(ctx)
	return nil
}

// SendReadersAway has poolers lead their readers to other servers, because this one is about to stop, and lets short transactions
// end. It does nothing on a primary.
//
// Poolers watch the server in sessions of the role watcher, with the application_name ramd. When the server ends these sessions, they
// take it for lost. Each begins another session when its readers have left.
func (c *Clients) SendReadersAway(ctx context.Context, watcher string) error {
	const sessions = "FROM pg_stat_activity WHERE usename = $1 AND application_name = 'ramd' AND "
	var ended []int32
	limited, stop := context.WithTimeout(ctx, watchersLimit)
	defer stop()
	err := c.sessions.withSession(limited, func(conn *pgx.Conn) error {
		return conn.QueryRow(limited, "SELECT array_agg(pid) FILTER (WHERE pg_terminate_backend(pid)) "+sessions+"pg_is_in_recovery()", watcher).Scan(&ended)
	})
	if err != nil || len(ended) == 0 {
		return err
	}
	c.await(ctx, readersGrace, "SELECT count(*) >= cardinality($2::int[]) "+sessions+"pid <> ALL ($2)", watcher, ended)
	c.awaitTransactions(ctx)
	return ctx.Err()
}

// awaitTransactions waits until no client is in a transaction, but not for long.
func (c *Clients) awaitTransactions(ctx context.Context) {
	c.await(ctx, longestGrace-shortestGrace, `SELECT NOT EXISTS (SELECT FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND state <> 'idle' AND pid <> pg_backend_pid())`)
}

// await repeats a query until its result is true, but not for longer than limit.
func (c *Clients) await(ctx context.Context, limit time.Duration, query string, args ...any) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// An error means that the time is over, or that nobody can be asked.
	_ = c.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		for {
			var done bool
			err := conn.QueryRow(ctx, query, args...).Scan(&done)
			if err != nil || done {
				return err
			}
			if err := sleep(ctx, holdPoll); err != nil {
				return err
			}
		}
	})
}

// TransactionStarts returns when the transactions of some sessions began, by process ID. Those that have ended are left out.
func (c *Clients) TransactionStarts(ctx context.Context, pids []int) (map[int]time.Time, error) {
	starts := map[int]time.Time{}
	err := c.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, "SELECT pid, xact_start FROM pg_stat_activity WHERE pid = ANY($1) AND xact_start IS NOT NULL", pids)
		if err != nil {
			return err
		}
		var pid int
		var start time.Time
		_, err = pgx.ForEachRow(rows, []any{&pid, &start}, func() error {
			starts[pid] = start
			return nil
		})
		return err
	})
	return starts, err
}

// holdPoll is how often await repeats its query.
const holdPoll = 10 * time.Millisecond

// HoldClientsAfterCrash makes new clients wait if the server ends by itself. Nil has them refused.
func (c *Clients) HoldClientsAfterCrash(ctx context.Context, h *guard.Hold) error {
	client := c.process.runningGuard()
	if client == nil {
		return guard.ErrNoGuard
	}
	return client.HoldAfterCrash(ctx, h)
}

// AdmitClients ends the effect of HoldClients on the port of a stopped server: from then on
// clients are refused, and try other nodes.
func (c *Clients) AdmitClients(ctx context.Context) error {
	return guard.ReleasePort(ctx, c.guardSocket())
}

// KeepsPort reports whether the port of a restarting server is kept open. stateDir is
// Config.StateDir.
func KeepsPort(stateDir string) bool {
	return guard.KeepsPort(filepath.Join(stateDir, guardSocketName))
}

// checkpointFirst does a checkpoint while clients can still write, so that the one of the
// shutdown is short. It also closes ramd's cached session.
func (c *Clients) checkpointFirst(ctx context.Context) error {
	conn, err := c.sessions.acquireSession(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	_, err = conn.Exec(ctx, "CHECKPOINT")
	return err
}
