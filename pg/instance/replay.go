package instance

import (
	"context"
	"fmt"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// retryWaitEvent is the wait event of a startup process that has found no valid record in any source of WAL.
const retryWaitEvent = "RecoveryRetrieveRetryInterval"

// streamWaitEvent is the wait event of a startup process that waits for the walreceiver to deliver WAL.
const streamWaitEvent = "RecoveryWalStream"

// delayWaitEvent is the wait event of a startup process that has read a commit and waits for recovery_min_apply_delay.
const delayWaitEvent = "RecoveryApplyDelay"

// minSegmentSize divides every WAL segment size.
const minSegmentSize = 1 << 20

// inspectReplay sets ReplayPending and DamagedUpTo for a standby that is not streaming. ReplayPending means that
// complete records remain to be replayed. DamagedUpTo is a position up to which the WAL continues although replay
// cannot pass an invalid record, or zero.
//
// received is pg_last_wal_receive_lsn(). The caller must hold the lock of the cached session.
func (mon *Monitor) inspectReplay(ctx context.Context, s *pg.Server, received pg.LSN) error {
	behind := received > s.ReplayLSN
	// After a start, a standby has not received any WAL yet, and PostgreSQL reports the start of the requested segment
	// as the receive position.
	mayBeSegmentStart := received < s.ReplayLSN || received%minSegmentSize == 0
	endUnknown := s.AllWALRead && mayBeSegmentStart
	if !behind && !endUnknown {
		// The standby has replayed the WAL that it received. This is the usual case in a failover, and reads no files.
		return nil
	}
	s.ReplayPending = behind
	wal, err := mon.dir.WAL.Open(ctx, s.ReplayLSN)
	if err != nil {
		mon.logger.Debug().Err(err).Msg("could not read the WAL that follows the replay position")
		return nil
	}
	defer wal.Close()
	// Replay has stopped, either at the end of the WAL or at damage. Only valid pages further on reveal damage.
	if !behind {
		s.DamagedUpTo = pg.WALBeyondDamage(wal, s.ReplayLSN)
		return nil
	}
	switch pg.CheckRecord(wal, s.ReplayLSN, received) {
	case pg.RecordValid:
	case pg.RecordIncomplete:
		// The received WAL ends within a record, which cannot be replayed unless the rest arrives.
		s.ReplayPending = false
		if endUnknown {
			// received may only be the start of a damaged or missing segment that the standby is requesting.
			s.DamagedUpTo = pg.WALBeyondDamage(wal, s.ReplayLSN)
		}
	case pg.RecordDamaged:
		// Confirm with PostgreSQL: replay may have advanced in the meantime, and the segment may have been recycled.
		now, err := readPromotionState(ctx, mon.sessions.cached.conn)
		if err != nil {
			return err
		}
		if now.replayed == s.ReplayLSN && now.event == retryWaitEvent {
			// The startup process has found no valid record at the same position.
			s.ReplayPending = false
			s.DamagedUpTo = received
		}
	}
	return nil
}

// UnblockReplay resumes a paused WAL replay, and wakes a startup process that waits to retry. If terminate is set and
// replay waits for a client session, it terminates all client sessions. It does not wait for replay to advance, and
// does nothing on a primary.
func (repl *Replication) UnblockReplay(ctx context.Context, terminate bool) error {
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		r, err := readWALReaders(ctx, conn)
		switch {
		case err != nil:
			return err
		case r.paused:
			repl.logger.Warn().Msg("resuming paused WAL replay, because the cluster needs this standby")
			_, err = conn.Exec(ctx, "SELECT pg_wal_replay_resume()")
			return err
		case r.blocked() && terminate:
			return repl.terminateClients(ctx, conn, "they blocked WAL replay on a standby that the cluster needs")
		case r.event == retryWaitEvent:
			guard.Signal(repl.cfg.DataDir, r.pid, syscall.SIGHUP)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("unblock WAL replay: %w", err)
	}
	return nil
}
