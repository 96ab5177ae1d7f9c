package upgrade

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Finish updates the extensions of the upgraded primary to their default versions, except where isPinned returns true,
// and keeps the privileges on their objects. It then rebuilds the planner statistics. It may be repeated. It continues
// after a statement that PostgreSQL rejects, and returns that error in failed; err is not nil if Finish was interrupted.
//
// pg_upgrade 18 and later carry over the statistics, except extended and cumulative statistics. If a database has no
// statistics, Finish first collects minimal ones, as vacuumdb --analyze-in-stages does.
func Finish(
	ctx context.Context, connect Connector, isPinned func(database, extension string) bool,
) (failed []error, err error) {
	record := func(database string, rejected []rejection) {
		for _, r := range rejected {
			failed = append(failed, fmt.Errorf("%s in database %s: %w", r.statement, database, r.err))
		}
	}
	hasStatistics := map[string]bool{}
	err = inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
		updates, err := updateExtensions(ctx, conn, database, isPinned)
		for _, u := range updates {
			if u.err != nil {
				record(database, []rejection{{u.statement(), u.err}})
			}
		}
		if err != nil {
			return err
		}
		analyzed, err := column(ctx, conn, "SELECT '' FROM pg_statistic WHERE starelid >= 16384 LIMIT 1")
		hasStatistics[database] = len(analyzed) > 0
		return err
	})
	if err != nil {
		return failed, err
	}
	// Low statistics targets give the planner rough statistics quickly.
	for _, target := range []string{"1", "10"} {
		err := inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
			if hasStatistics[database] {
				return nil
			}
			_, err := conn.Exec(ctx, "SET vacuum_cost_delay = 0; SET default_statistics_target = "+target)
			if err != nil {
				return err
			}
			_, err = analyze(ctx, conn) // the last stage reports the tables that fail
			return err
		})
		if err != nil {
			return failed, err
		}
	}
	err = inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
		rejected, err := analyze(ctx, conn)
		record(database, rejected)
		return err
	})
	return failed, err
}

// rejection is a statement for which PostgreSQL returned an error.
type rejection struct {
	statement string
	err       error
}

// runEach runs all statements, and returns those that fail. It returns an error only if the session ends.
func runEach(ctx context.Context, conn *pgx.Conn, statements ...string) (rejected []rejection, err error) {
	for _, statement := range statements {
		_, err := conn.Exec(ctx, statement)
		if err != nil && (conn.IsClosed() || ctx.Err() != nil) {
			return rejected, err
		}
		if err != nil {
			rejected = append(rejected, rejection{statement, err})
		}
	}
	return rejected, nil
}

// analyzeEachQuery returns an ANALYZE statement for each relation that ANALYZE without a name processes.
const analyzeEachQuery = `SELECT 'ANALYZE ' || oid::regclass FROM pg_class
WHERE relkind IN ('r', 'm', 'p') AND relpersistence <> 't' ORDER BY oid`

// analyze collects the statistics of a database. One error, for example in the function of an index, ends ANALYZE for
// all remaining tables, so they are then analyzed separately. That is only the fallback, because it analyzes
// partitions once more for each ancestor.
func analyze(ctx context.Context, conn *pgx.Conn) ([]rejection, error) {
	if rejected, err := runEach(ctx, conn, "ANALYZE"); len(rejected) == 0 {
		return nil, err
	}
	statements, err := column(ctx, conn, analyzeEachQuery)
	if err != nil {
		return nil, err
	}
	rejected, err := runEach(ctx, conn, statements...)
	if err != nil {
		return nil, err
	}
	remaining, err := column(ctx, conn, analyzeEachQuery)
	wasDropped := func(r rejection) bool { return !slices.Contains(remaining, r.statement) }
	return slices.DeleteFunc(rejected, wasDropped), err
}
