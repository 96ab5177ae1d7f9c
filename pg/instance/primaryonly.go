package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// primaryOnlyTimeout bounds PrimaryOnly, for which an operator is waiting.
	primaryOnlyTimeout = 2 * time.Second
	// primaryOnlySessions is the number of databases that are queried concurrently.
	primaryOnlySessions = 4
)

const (
	sessionsQuery = `
SELECT (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND query ~* '^\s*listen\s'),
  (SELECT count(DISTINCT pid) FROM pg_locks WHERE locktype = 'advisory' AND granted)`

	// pg_table_size would block on an exclusive lock.
	unloggedTablesQuery = `
SELECT quote_ident(n.nspname) || '.' || quote_ident(c.relname),
  CASE WHEN c.oid IN (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL) THEN 0
       ELSE coalesce(pg_table_size(c.oid), 0) END AS size
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relpersistence = 'u' AND c.relkind = 'r' ORDER BY size DESC, 1`

	temporaryObjectsQuery = `SELECT count(*) FROM pg_class WHERE relpersistence = 't' AND relkind IN ('r', 'p', 'f', 'S', 'v')`
)

// PrimaryOnly returns the state that is not replicated to standbys, such as unlogged tables, from all databases that
// accept connections. It takes at most two seconds. A failure in one database is reported in that database's Problem
// field rather than as an error.
func (mon *Monitor) PrimaryOnly(ctx context.Context) (found pg.PrimaryOnly, err error) {
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	var databases []string
	var role string
	err = mon.sessions.withSession(ctx, func(conn *pgx.Conn) (err error) {
		role = conn.Config().User
		if databases, err = session.Databases(ctx, conn); err != nil {
			return err
		}
		return conn.QueryRow(ctx, sessionsQuery).Scan(&found.ListeningSessions, &found.LockingSessions)
	})
	if err != nil {
		return pg.PrimaryOnly{}, describeTimeout(ctx, err)
	}
	objects := make([]pg.PrimaryOnlyObjects, len(databases))
	var group errgroup.Group
	group.SetLimit(primaryOnlySessions)
	for n, database := range databases {
		group.Go(func() error {
			inDatabase, err := mon.primaryOnlyObjects(ctx, role, database)
			if err != nil {
				inDatabase = pg.PrimaryOnlyObjects{Problem: describeTimeout(ctx, err).Error()}
			}
			inDatabase.Database = database
			objects[n] = inDatabase
			return nil
		})
	}
	_ = group.Wait()
	found.Databases = slices.DeleteFunc(objects, func(o pg.PrimaryOnlyObjects) bool {
		return len(o.UnloggedTables) == 0 && o.TemporaryObjects == 0 && o.Problem == ""
	})
	return found, nil
}

func (mon *Monitor) primaryOnlyObjects(ctx context.Context, role, database string) (found pg.PrimaryOnlyObjects, err error) {
	config, err := mon.sessions.login().ConnConfig(role, database)
	if err != nil {
		return found, err
	}
	// The server keeps executing a query after its client has disconnected.
	config.RuntimeParams["statement_timeout"] = strconv.FormatInt(primaryOnlyTimeout.Milliseconds(), 10)
	conn, err := session.Login(ctx, config)
	if err != nil {
		return found, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	batch := &pgx.Batch{}
	batch.Queue(unloggedTablesQuery).Query(func(rows pgx.Rows) (err error) {
		found.UnloggedTables, err = pgx.CollectRows(rows, pgx.RowToStructByPos[pg.UnloggedTable])
		return err
	})
	batch.Queue(temporaryObjectsQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&found.TemporaryObjects) })
	return found, conn.SendBatch(ctx, batch).Close()
}

// describeTimeout replaces err with a timeout message if the deadline of ctx has expired.
func describeTimeout(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("timed out after %s", primaryOnlyTimeout)
	}
	return err
}
