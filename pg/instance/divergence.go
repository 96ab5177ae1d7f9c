package instance

import (
	"context"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/internal/replication"
)

// divergenceWatch detects a standby that has replayed WAL beyond a switchpoint and receives the later timeline all the
// same. That happens when PostgreSQL restarts itself after a crash, so that history.RemoveUnfollowed does not run. SQL
// then shows only the later timeline. A divergenceWatch is safe for concurrent use, and the zero value is ready to use.
type divergenceWatch struct {
	mu      sync.Mutex // guards the fields below, which describe one startup process
	startup int
	// replaying is a timeline that replay has reached.
	replaying pg.Timeline
	verdict   divergenceVerdict
	warned    bool // of a check that the server has prevented
}

type divergenceVerdict int

const (
	divergenceUnknown divergenceVerdict = iota
	// divergenceExcluded is final, because a process that has streamed checks each later switchpoint itself.
	divergenceExcluded
	divergenceFound
)

// standbyPosition is a standby's state, as SQL shows it.
type standbyPosition struct {
	startup   int         // process ID
	timeline  pg.Timeline // of the newest WAL
	replayed  pg.LSN
	streaming bool
}

// divergedOn returns the timeline on which a standby has replayed WAL that is outside the history of s.timeline, or
// zero if it has not. conn is a session on the standby. It returns an error only if ctx is done. A check that fails
// otherwise, as on a standby without a free WAL sender, must not disable the standby: it is logged, and repeated by the
// next call.
func (in *installation) divergedOn(ctx context.Context, conn *pgx.Conn, s standbyPosition) (pg.Timeline, error) {
	w := &in.divergence
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.startup != s.startup {
		// A new startup process may have replayed local WAL without comparing it with the history.
		w.startup = s.startup
		w.replaying = 1
		w.verdict = divergenceUnknown
		w.warned = false
	}
	// Without a startup process, the server is no longer in recovery.
	if w.verdict == divergenceUnknown && s.startup != 0 {
		diverged, err := in.hasDiverged(ctx, conn, s)
		switch {
		case err != nil && ctx.Err() != nil:
			return 0, err
		case err != nil:
			if !w.warned {
				in.logger.Warn().Err(err).Msg("could not check that the standby has not diverged from its primary; retrying")
			}
			w.warned = true
		case diverged:
			w.verdict = divergenceFound
			in.logger.Warn().Uint32("timeline", uint32(w.replaying)).Stringer("replayed", s.replayed).
				Msg("the standby has replayed WAL beyond the end of its timeline, and needs a rewind")
		case s.streaming:
			w.verdict = divergenceExcluded
		}
	}
	// A divergence is reported only while replay is on an earlier timeline than the newest WAL.
	if w.verdict != divergenceFound || w.replaying >= s.timeline {
		return 0, nil
	}
	return w.replaying, nil
}

// hasDiverged reports whether the replay position is outside the history of s.timeline, and advances
// divergenceWatch.replaying. The caller must hold the lock of the watch. It consults the control file first, which lags
// behind replay, but needs no further connection. Only replayTimeline can therefore prove a divergence.
func (in *installation) hasDiverged(ctx context.Context, conn *pgx.Conn, s standbyPosition) (bool, error) {
	w := &in.divergence
	if w.replaying >= s.timeline {
		return false, nil
	}
	h, _, err := history.Read(in.dir.User, in.cfg.DataDir, s.timeline)
	// Without a history, there is no switchpoint with which to compare the position.
	if err != nil || len(h.Ancestors) == 0 {
		return false, err
	}
	for _, read := range []func(context.Context, *pgx.Conn) (pg.Timeline, error){controlTimeline, replayTimeline} {
		timeline, err := read(ctx, conn)
		w.replaying = max(w.replaying, timeline)
		if err != nil {
			return false, err
		}
		// A later timeline means that replay has advanced since s was read.
		if w.replaying > s.timeline || h.Contains(w.replaying, s.replayed) {
			return false, nil
		}
	}
	return true, nil
}

func controlTimeline(ctx context.Context, conn *pgx.Conn) (t pg.Timeline, err error) {
	err = conn.QueryRow(ctx, `SELECT greatest(c.timeline_id, r.min_recovery_end_timeline)
		FROM pg_control_checkpoint() c, pg_control_recovery() r`).Scan(&t)
	return t, err
}

// replayTimeline returns the timeline of the last record that a standby has replayed. Only the replication protocol
// provides it. See https://www.postgresql.org/docs/current/protocol-replication.html.
func replayTimeline(ctx context.Context, session *pgx.Conn) (pg.Timeline, error) {
	config := session.Config().Config
	config.RuntimeParams["replication"], config.AfterConnect = "database", nil
	conn, err := pgconn.ConnectConfig(ctx, &config)
	if err != nil {
		return 0, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	// The first two columns are the system identifier and the timeline.
	row, err := replication.QueryRow(ctx, conn, "IDENTIFY_SYSTEM", 2)
	if err != nil {
		return 0, err
	}
	t, err := strconv.ParseUint(row[1], 10, 32)
	return pg.Timeline(t), err
}
