package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Finish updates the extensions of the upgraded primary to their default versions, except where isPinned returns true,
// and then rebuilds the planner statistics. It blocks no reads or writes of tables, and may be repeated. It continues
// after a statement has failed, and returns all errors. connect opens a superuser session in a database.
func Finish(ctx context.Context, connect Connector, major int, isPinned func(database, extension string) bool) error {
	var failures []error
	run := func(database string, conn *pgx.Conn, statement string) {
		if _, err := conn.Exec(ctx, statement); err != nil {
			failures = append(failures, fmt.Errorf("%s in database %s: %w", statement, database, err))
		}
	}
	err := inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
		outdated, err := pairs(ctx, conn,
			"SELECT name, quote_ident(name) FROM pg_available_extensions WHERE installed_version <> default_version")
		for _, name := range slices.Sorted(maps.Keys(outdated)) {
			if !isPinned(database, name) {
				run(database, conn, "ALTER EXTENSION "+outdated[name]+" UPDATE")
			}
		}
		return err
	})
	for _, target := range statisticsTargets(major) {
		failures = append(failures, inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
			if target != "DEFAULT" {
				run(database, conn, "SET vacuum_cost_delay = 0")
			}
			run(database, conn, "SET default_statistics_target = "+target)
			run(database, conn, "ANALYZE")
			return ctx.Err()
		}))
	}
	return errors.Join(append(failures, err)...)
}

// statisticsTargets returns default_statistics_target for each pass of ANALYZE. As in vacuumdb --analyze-in-stages,
// the first passes provide rough statistics quickly. pg_upgrade 18 and later carry over all but the extended and the
// cumulative statistics, which those passes would make worse.
func statisticsTargets(major int) []string {
	if major >= 18 {
		return []string{"DEFAULT"}
	}
	return []string{"1", "10", "DEFAULT"}
}
