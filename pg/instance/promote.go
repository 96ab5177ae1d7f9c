package instance

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/session"
)

// Replication changes the server's replication role: it detaches and promotes a standby, and shuts down a primary for a
// switchover.
type Replication struct {
	*installation
	clients  *Clients
	process  *Process
	sessions *Sessions
	// persistedCopies is the latest result of recentDatabases that PersistCopies has dealt with, or nil.
	persistedCopies atomic.Pointer[string]
}

const (
	// promotePoll is the interval at which the progress of a promotion is polled. Polling does not delay clients, but
	// competes with the promotion for CPU time.
	promotePoll = 10 * time.Millisecond
	// promoteGrace is how long a promotion may stall before possible blockers are removed.
	promoteGrace = 100 * time.Millisecond
	// unexplainedGrace is how long a promotion may wait for an unknown reason before clients are terminated.
	// Terminating them is the last resort before ErrReplayStuck, which would end their sessions too.
	unexplainedGrace = 2 * time.Second

	sqlStateNotInRecovery = "55000" // object_not_in_prerequisite_state
)

// Promote promotes a running standby and waits until the server accepts writes. The standby first replays all its WAL,
// and Promote terminates the sessions that block the replay. Promote does nothing if the server is already a primary,
// and may be repeated after an interruption.
//
// If ctx is done first, the error includes the replay position and the wait event. The error is ErrReplayStuck if the
// startup process hangs; the request for the promotion then remains.
//
// A server that archives should have summarize_wal off. Otherwise the promotion waits for the WAL summarizer, and the
// server exits if the summarizer fails.
func (repl *Replication) Promote(ctx context.Context) error {
	conn, err := repl.sessions.acquireSession(ctx)
	if err != nil {
		return fmt.Errorf("promote: %w", err)
	}
	p := promotion{Replication: repl, conn: conn}
	if err := p.run(ctx); err != nil {
		session.Close(conn)
		return fmt.Errorf("promote: %w", err)
	}
	repl.sessions.releaseSession(conn)
	return nil
}

// PromoteBySignal is like Promote, for a standby that accepts no connections (see pg.Server.AwaitsSnapshot). It first
// reloads the configuration, so that the first commit waits for the standbys that the files name. It requests the
// promotion as pg_ctl promote does, and returns an error if the server exits or ctx is done first.
func (repl *Replication) PromoteBySignal(ctx context.Context) error {
	pid, _ := repl.process.postmaster()
	if err := repl.process.Reload(); err != nil {
		return fmt.Errorf("promote: %w", err)
	}
	if err := repl.dir.User.WriteFile(filepath.Join(repl.cfg.DataDir, "promote"), nil); err != nil {
		return fmt.Errorf("promote: %w", err)
	}
	// The signal is sent once. After that, signal 0 only checks that the postmaster still exists.
	for signal := syscall.SIGUSR1; guard.Signal(repl.cfg.DataDir, pid, signal); signal = 0 {
		if repl.process.readPostmasterPID().Ready() {
			return repl.Promote(ctx) // the server may have become a hot standby just before the request
		}
		if err := sleep(ctx, promotePoll); err != nil {
			return fmt.Errorf("promote: the server does not accept connections yet: %w", err)
		}
	}
	return fmt.Errorf("promote: the server has exited: see %s", repl.process.LogFile())
}

// promotion holds the state of one call to Promote.
type promotion struct {
	*Replication
	conn           *pgx.Conn
	promotionState // the latest observed progress
	progressedAt   time.Time
}

// run requests the promotion and polls until recovery has ended. It does nothing on a primary.
func (p *promotion) run(ctx context.Context) error {
	r, err := readWALReaders(ctx, p.conn)
	if err != nil {
		return err
	}
	if !r.recovery {
		return nil // the server is a primary already
	}
	p.writeSequences(ctx)
	begin := time.Now()
	if err := p.trigger(ctx, r); err != nil {
		return err
	}
	p.progressedAt = begin
	for {
		done, err := p.check(ctx)
		if err != nil {
			return err
		}
		if done {
			p.logger.Info().Dur("took", time.Since(begin)).Msg("promoted")
			return nil
		}
		if err := sleep(ctx, promotePoll); err != nil {
			return fmt.Errorf("the server is still in recovery at %s and its startup process waits for %q: %w",
				p.replayed, p.event, err)
		}
	}
}

// sequencesTimeout limits the restartpoint of writeSequences, during which the cluster accepts no writes.
const sequencesTimeout = 20 * time.Second

// writeSequences performs a restartpoint if the promotion would otherwise leave an unlogged sequence unusable; see
// datadir.Sequences.HasUnwritten.
//
// A restartpoint needs a new checkpoint record. A switchover always provides such a record, but after a failover the
// CHECKPOINT statement may do nothing. A failure does not prevent the promotion, because CheckDatabases finds the
// affected sequences afterwards.
func (p *promotion) writeSequences(ctx context.Context) {
	if !pg.DefectUnloggedSequences.Affects(pg.ParseRelease(p.conn.PgConn().ParameterStatus("server_version"))) {
		return
	}
	unwritten, err := p.dir.Sequences.HasUnwritten()
	if unwritten {
		p.logger.Info().Msg("performing a restartpoint before the promotion, to keep new unlogged sequences usable")
		ctx, cancel := context.WithTimeout(ctx, sequencesTimeout)
		defer cancel()
		err = p.sessions.withSession(ctx, func(conn *pgx.Conn) error { // a timeout closes the session
			_, err := conn.Exec(ctx, "CHECKPOINT")
			return err
		})
	}
	if err != nil {
		p.logger.Warn().Err(err).Msg("new unlogged sequences may be unusable after the promotion")
	}
}

// trigger requests the promotion, which also wakes a startup process that is waiting to retry. trigger resumes a paused
// replay first, because a paused startup process can take up to a second to notice the request.
func (p *promotion) trigger(ctx context.Context, r walReaders) error {
	if r.paused {
		if err := p.execInRecovery(ctx, "SELECT pg_wal_replay_resume()"); err != nil {
			return err
		}
	}
	if err := p.execInRecovery(ctx, "SELECT pg_promote(false)"); err != nil {
		return err
	}
	// Terminate the walreceiver at once, rather than wait for the startup process to stop it.
	if r.receiver != 0 {
		guard.Signal(p.cfg.DataDir, r.receiver, syscall.SIGTERM)
	}
	return nil
}

// execInRecovery executes a statement that requires the server to be in recovery, and ignores the error if it is not.
func (p *promotion) execInRecovery(ctx context.Context, statement string) error {
	_, err := p.conn.Exec(ctx, statement)
	if session.HasCode(err, sqlStateNotInRecovery) {
		return nil // the promotion may have finished; check detects that
	}
	return err
}

// check reports whether the promotion has finished. If the promotion has stalled, check removes possible blockers.
func (p *promotion) check(ctx context.Context) (done bool, err error) {
	at, err := readPromotionState(ctx, p.conn)
	if err != nil {
		return false, err
	}
	if !at.recovery {
		return true, nil
	}
	if err := p.checkNotStuck(ctx, at.startupSample); err != nil {
		return false, err
	}
	if at.replayed != p.replayed || at.event != p.event {
		// The startup process has made progress.
		p.promotionState = at
		p.progressedAt = time.Now()
		return false, nil
	}
	if time.Since(p.progressedAt) < promoteGrace {
		return false, nil
	}
	p.progressedAt = time.Now() // the next attempt to unblock follows after another promoteGrace
	return false, p.unblock(ctx)
}

// promotionState is the progress of a promotion.
type promotionState struct {
	startupSample
	recovery bool
}

const promotionStateQuery = `
SELECT pg_is_in_recovery(), coalesce(s.pid, 0), pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(),
  coalesce(s.wait_event, ''), coalesce(s.wait_event_type, '')
FROM (SELECT 1) one LEFT JOIN pg_stat_activity s ON s.backend_type = 'startup'`

func readPromotionState(ctx context.Context, conn *pgx.Conn) (p promotionState, err error) {
	err = conn.QueryRow(ctx, promotionStateQuery).Scan(&p.recovery, &p.pid, &p.received, &p.replayed, &p.event, &p.eventType)
	return p, err
}

// unblock is called when a promotion has made no progress for promoteGrace. It terminates the client sessions if they
// are the cause, resumes a paused replay, and repeats the request.
func (p *promotion) unblock(ctx context.Context) error {
	// A startup process that waits for the CPU, a disk or a checkpoint is only slow.
	wait, lasted := p.replayWait(ctx, p.startupSample)
	isUnexplained := wait == pg.ReplayWaitHung && lasted >= unexplainedGrace
	if p.blocked() || isUnexplained {
		if err := p.terminateClients(ctx, p.conn, "they blocked the promotion"); err != nil {
			return err
		}
	}
	if p.event == barrierWaitEvent {
		if err := p.unblockBarrier(ctx); err != nil {
			return err
		}
	}
	if p.event == "RecoveryPause" { // an operator has paused replay again
		if err := p.execInRecovery(ctx, "SELECT pg_wal_replay_resume()"); err != nil {
			return err
		}
	}
	// A request is lost if the startup process was not ready for it.
	if err := p.execInRecovery(ctx, "SELECT pg_promote(false)"); err != nil {
		return err
	}
	// The signal of a reload also wakes a startup process that is waiting for WAL.
	return p.process.Reload()
}

// barrierWaitEvent is the wait for a response from every process of the server. PostgreSQL 19 waits for such a barrier
// at the end of each promotion, and versions from 15 on in the replay of DROP DATABASE.
const barrierWaitEvent = "ProcSignalBarrier"

// unblockBarrier deals with the processes that cannot respond to a barrier by themselves. It resumes those that a
// signal has stopped. It terminates those whose peer does not read or respond, such as the WAL sender of a throttled
// clone. Otherwise the promotion would end with ErrReplayStuck, and the restart that follows would replay all WAL
// since the last restartpoint.
func (p *promotion) unblockBarrier(ctx context.Context) error {
	var pids []int
	err := p.conn.QueryRow(ctx, `SELECT array_agg(pid), count(pg_terminate_backend(pid)) FILTER (
		WHERE wait_event = 'ClientWrite' OR backend_type = 'slotsync worker')
		FROM pg_stat_activity WHERE pid <> pg_backend_pid()`).Scan(&pids, nil)
	if err != nil {
		return fmt.Errorf("terminate the processes that block the promotion: %w", err)
	}
	for _, pid := range pids {
		guard.Signal(p.cfg.DataDir, pid, syscall.SIGCONT)
	}
	return nil
}
