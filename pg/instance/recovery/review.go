package recovery

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// A reviewStep is a statement that is run on restored data before the node's own server starts on it.
type reviewStep struct {
	// extension, if not empty, must be installed in the database. Otherwise any user could have created the tables.
	extension string
	// query returns one text column, with a row for each object that the operator must be warned of.
	query string
	// warning is a format whose argument is the list of those objects.
	warning string
}

// invalidDatabases finds a DROP DATABASE that was in progress at the target, and has left datconnlimit at -2.
var invalidDatabases = reviewStep{
	query: "SELECT quote_ident(datname) FROM pg_database WHERE datconnlimit = -2 ORDER BY 1",
	warning: "DROP DATABASE had begun at the target, so these databases are invalid: %s; " +
		"to recover them, restore to a target before that statement began",
}

// rewoundSubscriptions finds the subscriptions that stay attached to their slots. A publisher does not send changes
// again once they have been confirmed.
var rewoundSubscriptions = reviewStep{
	query: "SELECT quote_ident(subname) FROM pg_subscription WHERE subslotname IS NOT NULL ORDER BY 1",
	warning: "these subscriptions do not receive again the changes that they had confirmed after the target: %s; " +
		"compare their tables with the publishers",
}

// detachSubscriptions also clears the slot names, because DROP SUBSCRIPTION would drop the slot on the publisher. It
// updates the shared catalog, because ALTER SUBSCRIPTION needs a session in a database that may not accept any.
//
// See https://www.postgresql.org/docs/current/sql-dropsubscription.html.
var detachSubscriptions = reviewStep{
	query: `
UPDATE pg_subscription s SET subenabled = false, subslotname = NULL
FROM pg_subscription previous JOIN pg_database d ON d.oid = previous.subdbid
WHERE previous.oid = s.oid AND previous.subslotname IS NOT NULL
RETURNING format('%I in database %I (slot %s%s)', s.subname, d.datname, previous.subslotname,
  CASE WHEN NOT previous.subenabled THEN ', was disabled' END)`,
	warning: "these subscriptions were disabled and detached from their slots, which the original cluster may still use: " +
		"%s; if that cluster is gone, run ALTER SUBSCRIPTION ... SET (slot_name = '...') and ALTER SUBSCRIPTION ... ENABLE",
}

// isolateDatabase disables, or warns of, the objects in a database with which a copy would act on other systems.
var isolateDatabase = []reviewStep{
	{
		extension: "pg_cron",
		query:     "UPDATE cron.job SET active = false WHERE active RETURNING jobid::text",
		warning:   "these jobs of pg_cron were deactivated: %s; to run them in this cluster, set active in cron.job",
	},
	{
		extension: "pglogical",
		query:     "UPDATE pglogical.subscription SET sub_enabled = false WHERE sub_enabled RETURNING sub_name::text",
		warning: "these subscriptions of pglogical were disabled: %s; " +
			"do not enable or drop them while the original cluster uses their slots",
	},
	{
		query: "SELECT quote_ident(srvname) FROM pg_foreign_server ORDER BY 1",
		warning: "these foreign servers still have the addresses and credentials of the original cluster: %s; " +
			"change them with ALTER SERVER if this cluster must not use them",
	},
	{
		query: "SELECT extname::text FROM pg_extension WHERE extname IN " +
			"('citus', 'dblink', 'http', 'pg_net', 'pgagent', 'plproxy', 'spock', 'timescaledb') ORDER BY 1",
		warning: "these extensions can run jobs or connect to other systems, and were not disabled: %s; " +
			"review their configuration",
	},
}

// review checks the data of a promoted temporary server, and returns warnings for the operator. If isCopy is set, it
// also disables what would act on other systems. A database that cannot be reviewed causes only a warning, because the
// backup may be the only copy of the others.
func (s *tempServer) review(ctx context.Context, isCopy bool) (warnings []string, err error) {
	if !isCopy {
		return s.runReview(ctx, "", invalidDatabases, rewoundSubscriptions)
	}
	if warnings, err = s.runReview(ctx, "", invalidDatabases, detachSubscriptions); err != nil {
		return nil, err
	}
	databases, err := s.databases(ctx)
	if err != nil {
		return nil, err
	}
	for _, database := range databases {
		found, err := s.runReview(ctx, database, isolateDatabase...)
		if err != nil {
			found = append(found, fmt.Sprintf("scheduled jobs and foreign servers could not be reviewed (%v); "+
				"review them yourself", err))
		}
		for _, warning := range found {
			warnings = append(warnings, fmt.Sprintf("in database %s, %s", database, warning))
		}
	}
	return warnings, ctx.Err()
}

// runReview runs steps in a database, and returns the warnings of those that have completed. An empty name selects a
// default database, which suffices for the shared catalogs.
func (s *tempServer) runReview(ctx context.Context, database string, steps ...reviewStep) (warnings []string, err error) {
	conn, err := s.session(ctx, database)
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	// Only a prepared transaction can hold a lock on this server, and would never release it.
	if _, err := conn.Exec(ctx, "SET search_path = pg_catalog; SET lock_timeout = '1s'"); err != nil {
		return nil, err
	}
	for _, step := range steps {
		objects, err := step.run(ctx, conn)
		if err != nil {
			return warnings, fmt.Errorf("review the restored data: %w", err)
		}
		if len(objects) > 0 {
			warnings = append(warnings, fmt.Sprintf(step.warning, strings.Join(objects, ", ")))
		}
	}
	return warnings, nil
}

func (step reviewStep) run(ctx context.Context, conn *pgx.Conn) (objects []string, err error) {
	if step.extension != "" {
		var installed bool
		err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_extension WHERE extname = $1)", step.extension).Scan(&installed)
		if err != nil || !installed {
			return nil, err
		}
	}
	rows, _ := conn.Query(ctx, step.query)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
