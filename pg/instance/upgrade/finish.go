package upgrade

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Finish updates the extensions of the upgraded primary to their default versions, except where isPinned returns true,
// and then rebuilds the planner statistics. It may be repeated. failed has the errors of statements that PostgreSQL
// rejected; err is not nil if Finish was interrupted.
//
// pg_upgrade 18 and later carry over the statistics, except extended and cumulative statistics. If a database has no
// statistics, Finish first collects minimal ones, as vacuumdb --analyze-in-stages does.
func Finish(
	ctx context.Context, connect Connector, isPinned func(database, extension string) bool,
) (failed []error, err error) {
	run := func(database string, conn *pgx.Conn, statement string) error {
		_, err := conn.Exec(ctx, statement)
		if err == nil || conn.IsClosed() || ctx.Err() != nil {
			return err
		}
		failed = append(failed, fmt.Errorf("%s in database %s: %w", statement, database, err))
		return nil
	}
	hasStatistics := map[string]bool{}
	err = inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
		outdated, err := pairs(ctx, conn,
			"SELECT name, quote_ident(name) FROM pg_available_extensions WHERE installed_version <> default_version")
		for _, name := range slices.Sorted(maps.Keys(outdated)) {
			if err == nil && !isPinned(database, name) {
				err = run(database, conn, "ALTER EXTENSION "+outdated[name]+" UPDATE")
			}
		}
		if err != nil {
			return err
		}
		analyzed, err := column(ctx, conn, "SELECT '' FROM pg_statistic WHERE starelid >= 16384 LIMIT 1")
		hasStatistics[database] = len(analyzed) > 0
		return err
	})
	for _, target := range []string{"1", "10", ""} {
		if err != nil {
			break
		}
		err = inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
			if target != "" {
				if hasStatistics[database] {
					return nil
				}
				err := run(database, conn, "SET vacuum_cost_delay = 0; SET default_statistics_target = "+target)
				if err != nil {
					return err
				}
			}
			return run(database, conn, "ANALYZE")
		})
	}
	return failed, err
}
