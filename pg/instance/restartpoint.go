package instance

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/standby"
)

// AwaitRestartpoint prepares a standby for a base backup; see standby.AwaitRestartpoint.
func (repl *Replication) AwaitRestartpoint(ctx context.Context, primary pg.Conninfo, earliest pg.LSN) error {
	return repl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		return standby.AwaitRestartpoint(ctx, conn, earliest, func(ctx context.Context) error {
			return standby.CheckpointPrimary(ctx, repl.cfg.Major, primary, repl.sessions.superuserPassword())
		})
	})
}
