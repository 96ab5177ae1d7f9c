package instance

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// SwitchWAL commits a transaction on a primary and completes its WAL segment, so that the archive can soon be recovered
// to any earlier time. It returns the end of the WAL in that segment.
func (repl *Replication) SwitchWAL(ctx context.Context) (end pg.LSN, err error) {
	err = repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "SELECT pg_logical_emit_message(true, 'ram', '')"); err != nil {
			return err
		}
		return conn.QueryRow(ctx, "SELECT pg_switch_wal()").Scan(&end)
	})
	return end, err
}

// RestorePoint creates a named restore point on a primary and returns its timeline and position. It also
// switches to a new WAL segment, so that the restore point is archived soon.
func (repl *Replication) RestorePoint(ctx context.Context, name string) (t pg.Timeline, at pg.LSN, err error) {
	const query = "SELECT ('x' || left(pg_walfile_name(lsn), 8))::bit(32)::bigint, lsn FROM pg_create_restore_point($1) lsn"
	err = repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		if err := conn.QueryRow(ctx, query, name).Scan(&t, &at); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, "SELECT pg_switch_wal()")
		return err
	})
	if err != nil {
		return 0, 0, fmt.Errorf("write restore point %s: %w", name, err)
	}
	return t, at, nil
}

// Checkpoint requests a checkpoint, or a restartpoint on a standby, and waits for it. The checkpointer has then reloaded
// its configuration.
func (repl *Replication) Checkpoint(ctx context.Context) error {
	conn, err := repl.sessions.login().Connect(ctx)
	if err != nil {
		return fmt.Errorf("open a session: %w", err)
	}
	defer session.Close(conn)
	if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// EffectiveSyncNames returns the value of synchronous_standby_names that is in effect for all sessions, and a WAL
// position from which the value applies.
//
// It reads the value in a new session. The postmaster does not fork while it propagates a reload, so if the new session
// has the value, all WAL senders have been signaled. However, the checkpointer determines whether commits wait at all.
// If checkpoint is true, EffectiveSyncNames also performs a checkpoint, which makes the checkpointer reload its
// configuration. The checkpoint is required if synchronous replication was previously off.
func (repl *Replication) EffectiveSyncNames(ctx context.Context, checkpoint bool) (names string, end pg.LSN, err error) {
	conn, err := repl.sessions.login().Connect(ctx)
	if err != nil {
		return "", 0, fmt.Errorf("open a session: %w", err)
	}
	defer session.Close(conn)
	if err := conn.QueryRow(ctx, "SHOW synchronous_standby_names").Scan(&names); err != nil {
		return "", 0, fmt.Errorf("read synchronous_standby_names: %w", err)
	}
	if checkpoint {
		if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
			return "", 0, fmt.Errorf("checkpoint: %w", err)
		}
	}
	if err := conn.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()").Scan(&end); err != nil {
		return "", 0, fmt.Errorf("read the end of WAL: %w", err)
	}
	return names, end, nil
}
