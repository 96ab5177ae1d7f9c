package standby

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
)

const (
	// replayTimeout is how long a standby may take to replay the checkpoint that AwaitRestartpoint has requested.
	replayTimeout = 5 * time.Minute
	// checkpointTimeout is how long that checkpoint may take on the primary.
	checkpointTimeout = 30 * time.Minute
	replayPoll        = 100 * time.Millisecond
)

// AwaitRestartpoint prepares a standby for a base backup, which begins at the last restartpoint and must not span two
// timelines. After a failover, the first checkpoint on the new timeline can take minutes, and until then standbys have
// no restartpoint on that timeline. In that case AwaitRestartpoint requests a checkpoint on the primary and waits until
// the standby has replayed the checkpoint. It returns an error if the replay takes more than five minutes. On a primary
// it does nothing.
//
// The restartpoint must also begin at or after earliest, which may be zero. A restartpoint exactly at earliest
// suffices, because the next checkpoint of an idle primary begins exactly where the standby's previous backup ended.
//
// With tablespaces, it must also follow the WAL that the standby has replayed so far. Otherwise the copy could replay
// CREATE TABLESPACE for a tablespace that it already contains, which links it to the original directory.
//
// conn is a superuser's session on the standby, and checkpoint performs a checkpoint on its primary.
func AwaitRestartpoint(
	ctx context.Context, conn *pgx.Conn, earliest pg.LSN, checkpoint func(context.Context) error,
) error {
	// replayed is zero unless the server has a tablespace.
	var replayed int64
	err := conn.QueryRow(ctx, `SELECT coalesce((SELECT pg_last_wal_replay_lsn() - '0/0' FROM pg_ls_dir('pg_tblspc')
			LIMIT 1), 0)::bigint`).Scan(&replayed)
	if err != nil {
		return fmt.Errorf("list the tablespaces: %w", err)
	}
	earliest = max(earliest, pg.LSN(replayed))
	isBehind, err := restartpointIsBehind(ctx, conn, earliest)
	if err != nil || !isBehind {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	if err := checkpoint(limited); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < replayTimeout; {
		if isBehind, err = restartpointIsBehind(ctx, conn, earliest); err != nil || !isBehind {
			return err
		}
		if !clock.Sleep(ctx, min(replayPoll, time.Millisecond+time.Since(began))) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("this standby has not replayed the latest checkpoint of the primary within %s: "+
		"back up the primary, or retry when the standby has caught up", spec.Duration(replayTimeout))
}

// restartpointIsBehind performs a restartpoint if one is due, and reports whether the last restartpoint is too old. It
// is too old if it begins before earliest, or if the standby is replaying or receiving a later timeline.
func restartpointIsBehind(ctx context.Context, conn *pgx.Conn, earliest pg.LSN) (isBehind bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&isBehind); err != nil || !isBehind {
		return false, err
	}
	// CHECKPOINT writes the replayed timeline to the control file only if no restartpoint is due. The first CHECKPOINT
	// performs any restartpoint that is due, so the second writes the timeline.
	for range 2 {
		if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
			return false, fmt.Errorf("restartpoint: %w", err)
		}
	}
	err = conn.QueryRow(ctx, `SELECT c.timeline_id < greatest(r.min_recovery_end_timeline, (SELECT received_tli FROM pg_stat_wal_receiver))
		OR c.redo_lsn < $1::text::pg_lsn FROM pg_control_checkpoint() c, pg_control_recovery() r`, earliest.String()).Scan(&isBehind)
	if err != nil {
		return false, fmt.Errorf("read the timeline of the last restartpoint: %w", err)
	}
	return isBehind, nil
}
