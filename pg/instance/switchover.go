package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// ShutDownForSwitchover shuts down a primary cleanly and returns as soon as the shutdown checkpoint is on disk. No
// clients are connected by then, but WAL senders may keep running until all standbys have received all WAL. A shutdown
// that stalls for timeout is escalated as in Stop, even after the call has returned. The call does nothing if the
// server is not running. Call PrepareShutdown first, while the server still has its clients and its lease.
//
// The shutdown checkpoint waits until every logical consumer has confirmed all WAL. The consumers of the slots in
// disconnect are disconnected instead.
func (repl *Replication) ShutDownForSwitchover(ctx context.Context, timeout time.Duration, disconnect ...string) error {
	senders := repl.sendersOf(ctx, disconnect)
	repl.sessions.closeCachedSession(ctx)
	client := repl.process.runningGuard()
	// client.Stop only requests the shutdown. Without a guard that accepts the request, wait for the whole shutdown.
	if client == nil || client.Stop(ctx, guard.Fast, timeout) != nil {
		return repl.process.Stop(ctx, guard.Fast, timeout)
	}
	for {
		// A sender whose client reads nothing blocks while it reports the first signal, so the signal is repeated.
		senders = slices.DeleteFunc(senders, func(pid int) bool { return !guard.Signal(repl.cfg.DataDir, pid, syscall.SIGTERM) })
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

// sendersOf returns the processes that use the given slots. A failure is only logged. The query has no timeout of its
// own, because a slow response costs less than a shutdown that waits for a consumer until the lease expires.
func (repl *Replication) sendersOf(ctx context.Context, slots []string) (pids []int) {
	if len(slots) == 0 {
		return nil
	}
	err := repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT array(SELECT active_pid FROM pg_replication_slots
			WHERE slot_name::text = ANY ($1) AND active_pid IS NOT NULL)`, slots).Scan(&pids)
	})
	if err != nil {
		repl.logger.Warn().Err(err).Msg("could not find the logical consumers, for which the shutdown may wait")
	}
	return pids
}

// shortCheckpoint is a checkpoint duration that clients do not notice.
const shortCheckpoint = 100 * time.Millisecond

// ErrCheckpoint is returned if the server has accepted a checkpoint, but could not complete it. The server's shutdown
// would then not be clean either.
var ErrCheckpoint = errors.New("PostgreSQL cannot complete a checkpoint")

// PrepareShutdown performs checkpoints while clients are still active, so that a subsequent shutdown has little to
// write. Each checkpoint writes the buffers that were modified during the previous one. The checkpoints are therefore
// repeated for as long as they become shorter.
//
// It returns ErrCheckpoint if a checkpoint fails, or makes no progress for stallTimeout. Any other error means that
// the server cannot be queried, or that ctx is done.
func (repl *Replication) PrepareShutdown(ctx context.Context, stallTimeout time.Duration) error {
	postmaster, _ := repl.process.postmaster()
	ctx, stop := guard.UntilStalled(ctx, postmaster, stallTimeout)
	defer stop()
	return repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		var previous time.Duration
		for {
			began := time.Now()
			if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
				return checkpointError(ctx, err)
			}
			took := time.Since(began)
			if took < shortCheckpoint {
				return nil
			}
			// Requiring a gain of a fifth limits the total time to about six times that of the first checkpoint.
			if previous != 0 && took >= previous*4/5 {
				return nil
			}
			previous = took
		}
	})
}

// checkpointError classifies the error of a CHECKPOINT statement.
func checkpointError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, guard.ErrStalled) {
		return fmt.Errorf("%w: %w", ErrCheckpoint, cause)
	}
	// Only the severity ERROR shows that the checkpoint has failed. A higher severity means that the session was
	// terminated.
	if reported, ok := errors.AsType[*pgconn.PgError](err); ok && reported.SeverityUnlocalized == "ERROR" {
		return fmt.Errorf("%w: %s", ErrCheckpoint, reported.Message)
	}
	return fmt.Errorf("checkpoint: %w", err)
}

// shutdownPoll is the polling interval during a shutdown and while a standby catches up.
const shutdownPoll = 2 * time.Millisecond

// catchUpTimeout is how long a standby that lacks the last WAL may receive nothing. The timeout is slightly shorter
// than the time for which the Raft leader waits for the standbys to detach.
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
			if err != nil {
				return err
			}
			if done {
				return nil // the standby has the checkpoint, or has no walreceiver that could receive it
			}
			// The timeout applies only while nothing is received.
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

// DrainConsumers begins the shutdown of a primary: the server rejects new sessions, and the existing ones are
// terminated. DrainConsumers then waits for up to timeout until the consumers of all logical slots have confirmed every
// commit, and returns the names of the slots whose consumers have done so. The caller must complete the shutdown, also
// after an error.
func (repl *Replication) DrainConsumers(ctx context.Context, timeout time.Duration) (drained []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*timeout)
	defer cancel()
	err = repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		// SIGTERM begins a smart shutdown, which waits for this session.
		if pid, _ := repl.process.postmaster(); !guard.Signal(repl.cfg.DataDir, pid, syscall.SIGTERM) {
			return errors.New("could not signal the postmaster")
		}
		drained, err = awaitConsumers(ctx, conn, time.Now().Add(timeout))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("wait for the logical consumers: %w", err)
	}
	return drained, nil
}

// awaitConsumers implements DrainConsumers for a server that accepts no new sessions. It terminates the clients until
// none is left, then commits a message whose position follows all their commits, and polls until every logical slot has
// confirmed that position. At the deadline, it returns the slots that have confirmed the position so far.
func awaitConsumers(ctx context.Context, conn *pgx.Conn, deadline time.Time) (drained []string, err error) {
	var end pg.LSN // follows the last commit of a client; zero while there are clients
	for done := false; !done && time.Now().Before(deadline); {
		if err := sleep(ctx, 10*shutdownPoll); err != nil {
			return nil, err
		}
		var sessions int
		err := conn.QueryRow(ctx, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
			WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`).Scan(&sessions)
		switch {
		case err != nil:
		case sessions > 0:
			end, drained = 0, nil
		case end == 0: // this commit also flushes the asynchronous ones
			err = conn.QueryRow(ctx, "SELECT pg_logical_emit_message(true, 'ram', '')").Scan(&end)
		default:
			err = conn.QueryRow(ctx, `SELECT array_agg(slot_name::text) FILTER (WHERE confirmed), bool_and(confirmed) IS NOT FALSE
				FROM pg_replication_slots, LATERAL (SELECT confirmed_flush_lsn >= $1::text::pg_lsn) c (confirmed)
				WHERE slot_type = 'logical' AND NOT temporary`, end.String()).Scan(&drained, &done)
		}
		if err != nil {
			return nil, err
		}
	}
	return drained, nil
}
