package instance

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// ShutDownForSwitchover shuts down a primary cleanly and returns as soon as the shutdown checkpoint is on disk. No
// clients are connected by then, but WAL senders may keep running until all standbys have received all WAL. A shutdown
// that exceeds timeout is escalated as in Stop, even after the call has returned. It does nothing if the server is not
// running.
func (repl *Replication) ShutDownForSwitchover(ctx context.Context, timeout time.Duration) error {
	if err := repl.clients.checkpointFirst(ctx); err != nil {
		repl.logger.Warn().Err(err).Msg("could not perform a checkpoint before the shutdown, which may take longer")
	}
	client := repl.process.runningGuard()
	if client == nil || client.Stop(ctx, guard.Fast, timeout) != nil {
		return repl.process.Stop(ctx, guard.Fast, timeout)
	}
	for {
		if control, err := repl.dir.Control.Read(ctx); err == nil && control.State == "shut down" {
			return nil
		}
		select {
		case <-client.Done():
			return repl.process.awaitExit(ctx, client)
		case <-ctx.Done():
			return fmt.Errorf("PostgreSQL has not shut down yet: %w", ctx.Err())
		case <-time.After(shutdownPoll):
		}
	}
}

const (
	// shortCheckpoint is a checkpoint duration that clients do not notice. The next checkpoint is unlikely to take
	// longer.
	shortCheckpoint = 500 * time.Millisecond
	// maxCheckpoints limits the attempts on a server whose checkpoints are never short.
	maxCheckpoints = 3
)

// PrepareShutdown performs a checkpoint while clients are still active, so that a subsequent shutdown has little to
// write. A slow checkpoint is repeated, because clients will have dirtied many buffers in the meantime.
func (repl *Replication) PrepareShutdown(ctx context.Context) error {
	return repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		for range maxCheckpoints {
			began := time.Now()
			if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
				return fmt.Errorf("checkpoint: %w", err)
			}
			if time.Since(began) < shortCheckpoint {
				break
			}
		}
		return nil
	})
}

// shutdownPoll is the polling interval during a shutdown and while a standby catches up.
const shutdownPoll = 2 * time.Millisecond

// catchUpTimeout is how long a standby that lacks the last WAL may receive nothing. It is slightly shorter than the time
// for which the Raft leader waits for the standbys to detach.
const catchUpTimeout = 4 * time.Second

// CatchUpTo waits until a standby has received its primary's shutdown checkpoint, which begins at the position last. It
// also returns nil if the walreceiver has exited or the wait times out. It returns an error if the standby cannot be
// queried or ctx is done.
func (repl *Replication) CatchUpTo(ctx context.Context, last pg.LSN) error {
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		var received string
		for deadline := time.Now().Add(catchUpTimeout); time.Now().Before(deadline); {
			done, before := false, received
			err := conn.QueryRow(ctx, `SELECT coalesce(pg_last_wal_receive_lsn() > $1::pg_lsn, false)
				OR NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walreceiver'),
				coalesce(pg_last_wal_receive_lsn()::text, '')`, last.String()).Scan(&done, &received)
			if done || err != nil {
				return err
			}
			if received != before {
				deadline = time.Now().Add(catchUpTimeout)
			}
			if err := sleep(ctx, shutdownPoll); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("wait for the last WAL of the old primary: %w", err)
	}
	return nil
}
