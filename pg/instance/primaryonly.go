package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

const (
	// primaryOnlyTimeout is the time limit for PrimaryOnly. An operator waits for it.
	primaryOnlyTimeout = 2 * time.Second
	// primaryOnlySessions is how many databases are asked at the same time.
	primaryOnlySessions = 4
)

// From version 17 on, a standby takes over the logical slots that have failover set.
const (
	sessionsQuery = `
SELECT (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND query ~* '^\s*listen\s'),
  (SELECT count(DISTINCT pid) FROM pg_locks WHERE locktype = 'advisory' AND granted)`

	logicalSlotsQuery = `
SELECT coalesce(array_agg(slot_name::text ORDER BY slot_name), '{}') FROM pg_replication_slots
WHERE slot_type = 'logical' AND NOT temporary`

	// A database whose DROP was interrupted has the connection limit -2, and refuses every session.
	databasesQuery = `SELECT coalesce(array_agg(datname::text ORDER BY datname), '{}') FROM pg_database WHERE datallowconn AND datconnlimit <> -2`

	// pg_table_size would wait for the end of an exclusive lock.
	unloggedTablesQuery = `
SELECT quote_ident(n.nspname) || '.' || quote_ident(c.relname),
  CASE WHEN c.oid IN (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL) THEN 0
       ELSE coalesce(pg_table_size(c.oid), 0) END AS size
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relpersistence = 'u' AND c.relkind = 'r' ORDER BY size DESC, 1`

	temporaryObjectsQuery = `SELECT count(*) FROM pg_class WHERE relpersistence = 't' AND relkind IN ('r', 'p', 'f', 'S', 'v')`
)

// PrimaryOnly looks for what this server has and its standbys have not, in all databases that
// accept connections. It takes two seconds at most.
func (mon *Monitor) PrimaryOnly(ctx context.Context) (found pg.PrimaryOnly, err error) {
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	var databases []string
	var role string
	err = mon.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		role = conn.Config().User
		slots := logicalSlotsQuery
		if mon.cfg.Major >= 17 {
			slots += " AND NOT failover"
		}
		batch := &pgx.Batch{}
		batch.Queue(sessionsQuery).QueryRow(func(row pgx.Row) error {
			return row.Scan(&found.ListeningSessions, &found.LockingSessions)
		})
		batch.Queue(slots).QueryRow(func(row pgx.Row) error { return row.Scan(&found.LogicalSlots) })
		batch.Queue(databasesQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&databases) })
		return conn.SendBatch(ctx, batch).Close()
	})
	if err != nil {
		return pg.PrimaryOnly{}, describeTimeout(ctx, err)
	}
	objects := make([]pg.PrimaryOnlyObjects, len(databases))
	free := make(chan struct{}, primaryOnlySessions)
	var asked sync.WaitGroup
	for n, database := range databases {
		asked.Go(func() {
			free <- struct{}{}
			defer func() { <-free }()
			inDatabase, err := mon.primaryOnlyObjects(ctx, role, database)
			if err != nil {
				inDatabase = pg.PrimaryOnlyObjects{Problem: describeTimeout(ctx, err).Error()}
			}
			inDatabase.Database = database
			objects[n] = inDatabase
		})
	}
	asked.Wait()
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
	// The server goes on with a query whose client has gone.
	config.RuntimeParams["statement_timeout"] = strconv.FormatInt(primaryOnlyTimeout.Milliseconds(), 10)
	conn, err := pgx.ConnectConfig(ctx, config)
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

// describeTimeout replaces an error that comes from the time limit of ctx.
func describeTimeout(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("no answer within %s", primaryOnlyTimeout)
	}
	return err
}
