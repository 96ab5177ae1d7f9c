package instance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/internal/lastsegment"
)

const (
	// summarizerPoll is the interval at which AwaitSummaries wakes the summarizer.
	summarizerPoll = 5 * time.Millisecond
	// summarizerTimeout is how long AwaitSummaries waits for a summarizer that makes no progress. After an error, the
	// summarizer sleeps for ten seconds.
	summarizerTimeout = 30 * time.Second
)

// summarizer is the state of the WAL summarizer process.
type summarizer struct {
	pid        int // zero if it is not running
	timeline   pg.Timeline
	summarized pg.LSN // end of the summaries on disk
	pending    pg.LSN // end of the WAL that it has read
	failed     bool   // it is sleeping after an error

	end         pg.LSN // end of the WAL that the server has written or replayed
	segmentSize int64
}

const summarizerQuery = `
SELECT coalesce(s.summarizer_pid, 0), s.summarized_tli, s.summarized_lsn, s.pending_lsn,
	coalesce((SELECT wait_event = 'WalSummarizerError' FROM pg_stat_get_activity(coalesce(s.summarizer_pid, 0))), false),
	CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
	pg_size_bytes(current_setting('wal_segment_size'))
FROM pg_get_wal_summarizer_state() s`

// ErrSummarizer is returned if the WAL summarizer is waiting to retry after an error.
var ErrSummarizer = errors.New("the WAL summarizer has failed")

// WakeSummarizer wakes the WAL summarizer. A failed summarizer prevents the removal of WAL, so WakeSummarizer repairs the
// causes of failure known to arise in a cluster: the last segment of an earlier timeline is missing, a segment has
// outlasted later ones, or the switchpoints of the history decrease. It also has the process replaced. Even after a
// repair, WakeSummarizer returns ErrSummarizer until that happens, for up to ten seconds. The server's version must be
// pg.WALSummaryMajor or later.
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

// wakeSummarizer implements WakeSummarizer, and returns the state from before the signal. A failed repair is only
// logged.
func (repl *Replication) wakeSummarizer(ctx context.Context, conn *pgx.Conn) (s summarizer, err error) {
	err = conn.QueryRow(ctx, summarizerQuery).
		Scan(&s.pid, &s.timeline, &s.summarized, &s.pending, &s.failed, &s.end, &s.segmentSize)
	if err != nil {
		return s, fmt.Errorf("read the state of the WAL summarizer: %w", err)
	}
	// An idle summarizer sleeps for up to 30 seconds, and on a standby nothing wakes it. SIGUSR1 only sets its latch.
	signal := syscall.SIGUSR1
	if s.failed {
		// A retry begins on the oldest timeline, but with the switchpoint of the timeline that has failed (seen on 17.10),
		// and then fails forever. After SIGTERM the summarizer exits instead of retrying, and the postmaster starts another.
		signal = syscall.SIGTERM
		skipped, err := repl.removeObstacles(ctx, conn, s)
		if err = errors.Join(err, repl.completeTimelines(s, skipped)); err != nil {
			repl.logger.Warn().Err(err).Msg("could not repair the WAL summarizer")
		}
	}
	if s.pid != 0 {
		guard.Signal(repl.cfg.DataDir, s.pid, signal)
	}
	return s, nil
}

// segments returns the segments in pg_wal by number, each with its timelines in ascending order.
func (repl *Replication) segments(size int64) (map[uint64][]string, error) {
	entries, err := repl.dir.User.ReadDir(repl.walPath())
	byNumber := map[uint64][]string{}
	for _, entry := range entries {
		if f, err := pg.ParseWALFile(entry.Name()); err == nil && f.Kind == pg.WALSegment {
			byNumber[f.Number(size)] = append(byNumber[f.Number(size)], entry.Name())
		}
	}
	return byNumber, err
}

const requiredWALQuery = `
SELECT timeline_id, redo_lsn, least(redo_lsn, (SELECT min(restart_lsn) FROM pg_replication_slots)),
	current_setting('archive_mode') <> 'off'
FROM pg_control_checkpoint()`

// removeObstacles removes the segments from which the summarizer cannot reach the latest checkpoint, unless they have
// yet to be archived. The summarizer begins each attempt on the oldest timeline that has a segment, and keeps PostgreSQL
// from ever removing that segment.
//
// Such a segment precedes a gap: a checkpoint keeps a segment that is not yet archived, even if it removes later ones.
// Or its timeline precedes a decreasing switchpoint (see pg.HistoryFile), so that the summarizer looks for WAL beyond the
// true end of that timeline. misread is the latest such timeline, or zero.
func (repl *Replication) removeObstacles(ctx context.Context, conn *pgx.Conn, s summarizer) (misread pg.Timeline, _ error) {
	var timeline pg.Timeline
	var redo, required pg.LSN // required includes the WAL of slots
	var archives bool
	if err := conn.QueryRow(ctx, requiredWALQuery).Scan(&timeline, &redo, &required, &archives); err != nil {
		return 0, err
	}
	text, _, err := repl.dir.User.ReadFile(history.Path(repl.cfg.DataDir, timeline))
	if err != nil {
		return 0, err
	}
	file, err := pg.ParseHistoryFile(timeline, string(text))
	if err != nil {
		return 0, err
	}
	segments, err := repl.segments(s.segmentSize)
	h := file.History(timeline)
	// first is the number of the oldest segment from which there is no gap up to the checkpoint.
	first := uint64(redo) / uint64(s.segmentSize)
	for first > 0 && slices.Contains(segments[first-1],
		pg.SegmentName(h.SegmentTimeline(first-1, s.segmentSize), first-1, s.segmentSize)) {
		first--
	}
	// A decreasing switchpoint counts only once neither recovery nor a slot needs the WAL before it.
	for i := 1; i < len(file); i++ {
		if file[i].LSN < file[i-1].LSN && file[i].LSN <= required {
			misread = file[i].Timeline
		}
	}
	for number, names := range segments {
		for _, name := range names {
			f, _ := pg.ParseWALFile(name)
			done := repl.walPath("archive_status", name+".done")
			_, statErr := repl.dir.User.Lstat(done)
			isObstacle := number < first || f.Timeline <= misread
			awaitsArchiving := archives && statErr != nil
			if isObstacle && !awaitsArchiving {
				repl.logger.Info().Str("segment", name).Msg("removing an old segment that blocks the WAL summarizer")
				err = errors.Join(err, repl.dir.User.Remove(repl.walPath(name)), datadir.RemoveIfExists(repl.dir.User, done))
			}
		}
	}
	return misread, err
}

// markedSegment is a segment that bypassSummarizer has marked as archived. The zero value is none.
type markedSegment struct {
	as     sysuser.User
	status string // path of the status file
	end    pg.LSN
}

// bypassSummarizer keeps the next promotion from waiting for the summarizer.
//
// A server that archives renames the last segment of the old timeline to .partial, but only once that is summarized. It
// terminates if the summarizer makes no progress for a minute, and the wait cannot be interrupted. It does neither if
// the segment has a status file, so bypassSummarizer marks it as archived. Nothing is lost: recovery never reads partial
// segments, and the first segment of the new timeline has the same WAL. See CleanupAfterArchiveRecovery in
// https://github.com/postgres/postgres/blob/master/src/backend/access/transam/xlog.c.
func (repl *Replication) bypassSummarizer(ctx context.Context, conn *pgx.Conn) (m markedSegment, err error) {
	if repl.cfg.Major < pg.WALSummaryMajor {
		return m, nil
	}
	var waits bool
	var replayed pg.LSN
	var size int64
	err = conn.QueryRow(ctx, `SELECT current_setting('summarize_wal') = 'on' AND current_setting('archive_mode') <> 'off',
	pg_last_wal_replay_lsn(), pg_size_bytes(current_setting('wal_segment_size'))`).Scan(&waits, &replayed, &size)
	if err != nil || !waits {
		return m, err
	}
	segments, err := repl.segments(size)
	// Find the last segment that the promotion will replay. A recycled segment has a future name but old content, which
	// BeginsAt detects.
	var last string
	for start := replayed - replayed%pg.LSN(size); ; start += pg.LSN(size) {
		names := segments[uint64(start)/uint64(size)]
		if len(names) == 0 || !repl.dir.WAL.BeginsAt(names[len(names)-1], start) {
			break
		}
		last, m.end = names[len(names)-1], start+pg.LSN(size)
	}
	status := repl.walPath("archive_status", last)
	_, notReady := repl.dir.User.Lstat(status + ".ready")
	_, notDone := repl.dir.User.Lstat(status + ".done")
	// There is nothing to mark if the segment already has a status file.
	if last == "" || notReady == nil || notDone == nil {
		return markedSegment{}, err
	}
	m.as, m.status = repl.dir.User, status+".done"
	return m, m.as.CreateFlag(m.status)
}

// keepIfIncomplete removes the mark if the old timeline has ended at or after the end of the segment, which must then be
// archived. That happens if it has a segment switch whose padding was not received.
func (m markedSegment) keepIfIncomplete(switchpoint pg.LSN) error {
	if m.status == "" || switchpoint < m.end {
		return nil
	}
	return datadir.RemoveIfExists(m.as, m.status)
}

// completeTimelines creates the missing last segment of each earlier timeline that the summarizer has yet to read.
// It omits the timelines up to skipped, on which the summarizer must not begin.
//
// The summarizer of PostgreSQL 17.10 retries forever without that segment. ram's restore_command creates it, but a
// standby may have received the WAL in another way, such as from a clone or before its adoption.
func (repl *Replication) completeTimelines(s summarizer, skipped pg.Timeline) error {
	h, err := repl.newestHistory()
	for _, end := range h.Ancestors {
		// The later timeline's segment is certain to be complete up to the switchpoint only once replay has passed the
		// switchpoint.
		if end.Timeline >= max(s.timeline, skipped+1) && end.LSN >= s.summarized && end.LSN < s.end {
			err = errors.Join(err, repl.completeSegment(h, end, s.segmentSize))
		}
	}
	return err
}

// completeSegment creates the last segment of the timeline that ends at end from the segment that recovery has read.
func (repl *Replication) completeSegment(h pg.TimelineHistory, end pg.Switchpoint, size int64) error {
	number := uint64(end.LSN) / uint64(size)
	from := repl.walPath(pg.SegmentName(h.SegmentTimeline(number, size), number, size))
	written, err := lastsegment.Complete(repl.dir.User, repl.walPath(), from, end, size)
	if written {
		repl.logger.Info().Str("segment", pg.SegmentName(end.Timeline, number, size)).
			Msg("restored the end of an earlier timeline for the WAL summarizer")
	}
	return err
}

func (repl *Replication) walPath(elements ...string) string {
	return filepath.Join(repl.cfg.DataDir, "pg_wal", filepath.Join(elements...))
}

// newestHistory returns the history of the highest timeline in pg_wal. It skips the timelines that history.Reserve has
// only reserved.
func (repl *Replication) newestHistory() (pg.TimelineHistory, error) {
	entries, err := repl.dir.User.ReadDir(repl.walPath())
	if err != nil {
		return pg.TimelineHistory{}, err
	}
	newest := pg.TimelineHistory{Timeline: 1}
	for _, entry := range entries {
		if f, err := pg.ParseWALFile(entry.Name()); err == nil && f.Kind == pg.TimelineHistoryFile && f.Timeline > newest.Timeline {
			if h, _, err := history.Read(repl.dir.User, repl.cfg.DataDir, f.Timeline); err == nil && len(h.Ancestors) > 0 {
				newest = h
			}
		}
	}
	return newest, nil
}

// AwaitSummaries waits until the WAL before a checkpoint's redo position is summarized. It also returns nil if the
// summarizer is not running or makes no progress, so the caller must check which summaries exist.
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
			if reachedRedo || s.pid == 0 {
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

// Truncations returns the truncations that the given summaries record. It returns an error if a summary is missing or
// damaged. For each relation, the result has the lowest number of blocks, other than zero, to which its main fork was
// truncated.
func (repl *Replication) Truncations(ctx context.Context, summaries []pg.WALSummary) (pg.Truncations, error) {
	found := pg.Truncations{}
	err := repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		for _, s := range summaries {
			rows, _ := conn.Query(ctx, `SELECT reltablespace, reldatabase, relfilenode, relblocknumber
				FROM pg_wal_summary_contents($1, $2::text::pg_lsn, $3::text::pg_lsn)
				WHERE is_limit_block AND relforknumber = 0 AND relblocknumber > 0`,
				int64(s.Timeline), s.Start.String(), s.End.String())
			var r pg.Relation
			var blocks uint32
			_, err := pgx.ForEachRow(rows, []any{&r.Tablespace, &r.Database, &r.FileNumber, &blocks}, func() error {
				if earlier, ok := found[r]; !ok || blocks < earlier {
					found[r] = blocks
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the WAL summaries: %w", err)
	}
	return found, nil
}
