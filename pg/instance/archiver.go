package instance

import (
	"context"
	"fmt"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/guard"
)

// WakeArchiver makes the archiver retry now. After three failures it otherwise sleeps for a minute, or until another
// segment is complete. WakeArchiver does nothing if there is no archiver, or on PostgreSQL 13, whose pg_stat_activity
// omits that process.
func (repl *Replication) WakeArchiver(ctx context.Context) error {
	var pid int
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT coalesce(min(pid), 0) FROM pg_stat_activity WHERE backend_type = 'archiver'").Scan(&pid)
	})
	if err != nil {
		return fmt.Errorf("find the archiver: %w", err)
	}
	if pid != 0 {
		guard.Signal(repl.cfg.DataDir, pid, syscall.SIGUSR1) // this only sets its latch
	}
	return nil
}
