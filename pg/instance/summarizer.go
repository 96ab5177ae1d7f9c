package instance

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/history"
)

const (
	// summarizerPoll is the interval at which AwaitSummaries wakes the summarizer.
	summarizerPoll = 5 * time.Millisecond
	// summarizerTimeout is how long AwaitSummaries waits for a summarizer that makes no progress.
	summarizerTimeout = 30 * time.Second
)

// summarizer is the state of the WAL summarizer process.
type summarizer struct {
	pid        int // zero if it is not running
	timeline   pg.Timeline
	summarized pg.LSN // end of the summaries on disk
	pending    pg.LSN // end of the WAL that it has read
	failed     bool   // it is sleeping after an error
}

const summarizerQuery = `
SELECT coalesce(s.summarizer_pid, 0), s.summarized_tli, s.summarized_lsn, s.pending_lsn,
	coalesce((SELECT wait_event = 'WalSummarizerError' FROM pg_stat_get_activity(coalesce(s.summarizer_pid, 0))), false)
FROM pg_get_wal_summarizer_state() s`

// ErrSummarizer is returned if the WAL summarizer is waiting to retry after an error.
var ErrSummarizer = errors.New("the WAL summarizer has failed")

// WakeSummarizer wakes the WAL summarizer, if there is one. It returns ErrSummarizer if that has failed, and so prevents the
// removal of WAL. The server's version must be pg.WALSummaryMajor or later.
func (repl *Replication) WakeSummarizer(ctx context.Context) error {
	return repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		s, err := repl.wakeSummarizer(ctx, conn)
		if err != nil {
			return err
		}
		if s.failed {
			return fmt.Errorf("%w at %s on timeline %d", ErrSummarizer, s.summarized, s.timeline)
		}
		return nil
	})
}

// wakeSummarizer implements WakeSummarizer, and returns the state from before the signal.
func (repl *Replication) wakeSummarizer(ctx context.Context, conn *pgx.Conn) (s summarizer, err error) {
	err = conn.QueryRow(ctx, summarizerQuery).Scan(&s.pid, &s.timeline, &s.summarized, &s.pending, &s.failed)
	if err != nil {
		return s, fmt.Errorf("read the state of the WAL summarizer: %w", err)
	}
	// An idle summarizer sleeps for up to 30 seconds, and on a standby nothing wakes it. SIGUSR1 only sets its latch.
	if s.pid != 0 {
		guard.Signal(repl.cfg.DataDir, s.pid, syscall.SIGUSR1)
	}
	return s, nil
}

// AwaitSummaries waits until the WAL before a checkpoint's redo position is summarized. It also returns nil if the
// summarizer is not running, has failed or makes no progress, so the caller must check which summaries exist.
func (repl *Replication) AwaitSummaries(ctx context.Context, redo pg.LSN) error {
	return repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		var pending pg.LSN
		for progressedAt := time.Now(); time.Since(progressedAt) < summarizerTimeout; {
			s, err := repl.wakeSummarizer(ctx, conn)
			if err != nil {
				return err
			}
			// If the summarizer started at redo, as on a new clone, no summary will ever end there.
			reachedRedo := s.summarized >= redo || s.pending > redo
			if reachedRedo || s.pid == 0 || s.failed {
				return nil
			}
			if s.pending > pending {
				pending, progressedAt = s.pending, time.Now()
			}
			if err := sleep(ctx, summarizerPoll); err != nil {
				return err
			}
		}
		return nil
	})
}

const backupSourceQuery = `
SELECT s.system_identifier, r, c.redo_lsn,
	CASE WHEN r THEN c.timeline_id ELSE ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int END,
	current_setting('data_checksums') = 'on', coalesce(current_setting('summarize_wal', true) = 'on', false),
	i.database_block_size, i.blocks_per_segment, current_setting('server_version_num')::int
FROM pg_control_system() s, pg_control_init() i, pg_control_checkpoint() c, pg_is_in_recovery() r`

// BackupSource returns the state of the running server that determines the method of a backup. For a standby, it
// reports the timeline of the last restartpoint; see AwaitRestartpoint.
func (repl *Replication) BackupSource(ctx context.Context) (pg.BackupSource, error) {
	s := pg.BackupSource{CanSummarize: repl.cfg.Major >= pg.WALSummaryMajor}
	err := repl.sessions.withSession(ctx, func(conn *pgx.Conn) (err error) {
		var id int64
		var timeline pg.Timeline
		err = conn.QueryRow(ctx, backupSourceQuery).
			Scan(&id, &s.Standby, &s.Redo, &timeline, &s.Checksums, &s.Summarizes, &s.BlockSize, &s.SegmentBlocks, &s.Release)
		if err != nil {
			return err
		}
		s.SystemID = pg.SystemID(id)
		s.History, _, err = history.Read(repl.dir.User, repl.cfg.DataDir, timeline)
		if err != nil || !s.Summarizes {
			return err
		}
		rows, _ := conn.Query(ctx, "SELECT tli, start_lsn, end_lsn FROM pg_available_wal_summaries() ORDER BY 2, 1")
		s.Summaries, err = pgx.CollectRows(rows, pgx.RowToStructByPos[pg.WALSummary])
		return err
	})
	if err != nil {
		return pg.BackupSource{}, fmt.Errorf("inspect the server: %w", err)
	}
	return s, nil
}
