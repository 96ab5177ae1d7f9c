package logical

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// A side is the foreign server from which a database is migrated (the origin), or the cluster. The fencing token is
// Migration.Serial, which increases with each stage of the migration, and Migration.Term, which increases with each
// change of the cluster's primary.

// database is a session on one side. Both sides have the same objects and run the same statements. It is not safe for
// concurrent use.
type database struct {
	*pgx.Conn
	migration *Migration
	side      Side
	name      string
	major     int
}

// close does nothing for a nil database.
func (d *database) close() {
	if d != nil {
		session.Close(d.Conn)
	}
}

// wrap adds the side to an error, which may be nil.
func (d *database) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("on the %s: %w", d.side, err)
}

// run executes statements without parameters, each in its own request.
func (d *database) run(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		if err := d.PgConn().Exec(ctx, sql).Close(); err != nil {
			return d.wrap(err)
		}
	}
	return nil
}

// get stores the only row of a query without parameters.
func (d *database) get(ctx context.Context, sql string, into ...any) error {
	return d.wrap(d.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(into...))
}

// list returns the only column of a query without parameters.
func (d *database) list(ctx context.Context, sql string) ([]string, error) {
	rows, _ := d.Query(ctx, sql, pgx.QueryExecModeExec)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return values, d.wrap(err)
}

// rowsOf returns the rows of a query without parameters, whose columns are the exported fields of T in order.
func rowsOf[T any](ctx context.Context, d *database, sql string) ([]T, error) {
	rows, _ := d.Query(ctx, sql, pgx.QueryExecModeExec)
	values, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	return values, d.wrap(err)
}

// await calls done until it returns true or an error, at intervals that grow from a millisecond. Most waits of a cutover
// are that short. If ctx is done first, the error names the awaited condition.
func await(ctx context.Context, condition string, done func() (bool, error)) error {
	for attempt := 0; ; attempt++ {
		isDone, err := done()
		if isDone && err == nil {
			return nil
		}
		if err == nil {
			clock.Sleep(ctx, backoff.Delay(time.Millisecond, 100*time.Millisecond, attempt/8))
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w while waiting for %s", context.Cause(ctx), condition)
		}
		if err != nil {
			return err
		}
	}
}

// awaitTrue is await for a query that returns a boolean.
func (d *database) awaitTrue(ctx context.Context, condition, sql string) error {
	return await(ctx, condition, func() (isTrue bool, err error) {
		err = d.get(ctx, sql, &isTrue)
		return isTrue, err
	})
}

// The SQLSTATE codes that the package handles.
const (
	undefinedTable   = "42P01"
	lockNotAvailable = "55P03"
	objectInUse      = "55006"
	undefinedObject  = "42704"
	dependentObjects = "2BP01"
)

// schemaTemplate creates the migration's tables on one side. Only marker and barrier are published.
//
//   - token has the highest fencing token.
//   - marker has a row for each side, which only that side writes. A side that has the other's latest value has all
//     of its earlier commits.
//   - barrier is updated to stop the subscriber at a commit. A vacuum would conflict with the lock that does so.
//   - baseline has the digests of the schema at the time of the copy, or of the cutover to this side.
const schemaTemplate = `CREATE SCHEMA %[1]s;
CREATE TABLE %[1]s.token (serial bigint NOT NULL, term bigint NOT NULL);
INSERT INTO %[1]s.token VALUES (%[2]d, %[3]d);
CREATE TABLE %[1]s.marker (side text PRIMARY KEY, microseconds bigint NOT NULL);
INSERT INTO %[1]s.marker VALUES ('origin', 0), ('cluster', 0);
CREATE TABLE %[1]s.barrier (id int PRIMARY KEY) WITH (autovacuum_enabled = false);
INSERT INTO %[1]s.barrier VALUES (1);
CREATE TABLE %[1]s.baseline (object text NOT NULL, digest numeric NOT NULL)`

// createSchema creates the migration's tables in one transaction. It fails if they exist.
func (d *database) createSchema(ctx context.Context) error {
	return d.run(ctx, fmt.Sprintf(schemaTemplate, d.migration.name(), d.migration.Serial, d.migration.Term))
}

// errNoSchema is returned by claim if the side lacks the migration's tables.
var errNoSchema = errors.New("the tables of the migration do not exist")

// claim runs work in a transaction that first stores the fencing token. It returns ErrSuperseded if the side has seen a
// higher one. work may be nil.
func (d *database) claim(ctx context.Context, work func() error) error {
	m := d.migration
	// If this process is suspended, its row lock must not keep another node from opening the database.
	err := d.run(ctx, "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '10s'")
	var claimed int
	if err == nil {
		err = d.get(ctx, fmt.Sprintf(`WITH claimed AS (UPDATE %[1]s.token SET serial = %[2]d, term = %[3]d
			WHERE (serial, term) <= (%[2]d, %[3]d) RETURNING 1) SELECT count(*) FROM claimed`, m.name(), m.Serial, m.Term), &claimed)
	}
	switch {
	case session.HasCode(err, undefinedTable):
		err = d.wrap(errNoSchema)
	case err == nil && claimed == 0:
		err = ErrSuperseded
	case err == nil && work != nil:
		err = work()
	}
	if err != nil {
		_ = d.run(ctx, "ROLLBACK") // this fails only if the session has ended
		return err
	}
	return d.run(ctx, "COMMIT")
}

// awaitDurable returns when no failover of this side can lose its earlier commits, including asynchronous ones.
func (d *database) awaitDurable(ctx context.Context) error {
	// The claim is a synchronous commit, and WAL is flushed and replicated in order.
	if err := d.claim(ctx, nil); err != nil || d.side == OnOrigin {
		return err
	}
	// The claim also suffices in a cluster with synchronous standbys. On the origin, nothing more is possible.
	var position string
	var isSynchronous bool
	err := d.get(ctx, "SELECT pg_current_wal_flush_lsn()::text, current_setting('synchronous_standby_names') <> ''",
		&position, &isSynchronous)
	if err != nil || isSynchronous {
		return err
	}
	// An asynchronous cluster promotes the standby with the most WAL. The prefix selects the nodes of the cluster. If
	// none of them streams, there is nothing to wait for.
	return d.awaitTrue(ctx, "a standby to receive the changes", fmt.Sprintf(`SELECT coalesce(max(flush_lsn) >= %s, true)
		FROM pg_stat_replication WHERE state = 'streaming' AND starts_with(application_name, %s)`,
		literal(position), literal(pg.SlotPrefix)))
}

// setTransferSettings returns the statement that gives a role transferSettings in a database, or resets them. The
// processes of a subscription take no settings from its definition.
func setTransferSettings(role, database string, set bool) string {
	settings := maps.Clone(transferSettings)
	settings["role"] = "none" // a default of the database would make those processes act as the application's role
	var statements []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		action := "RESET " + name
		if set {
			action = fmt.Sprintf("SET %s = %s", name, literal(settings[name]))
		}
		statements = append(statements, fmt.Sprintf("ALTER ROLE %s IN DATABASE %s %s", ident(role), ident(database), action))
	}
	return strings.Join(statements, "; ")
}

// errYielded marks work that has ended because it blocked the application.
var errYielded = errors.New("yielded to the application")

// yieldInterval bounds how long a statement of the application waits for a lock of a dump or a comparison.
const yieldInterval = 100 * time.Millisecond

// yieldQuery terminates the sessions of a migration for whose table locks another session waits, and returns those
// tables. OFFSET keeps PostgreSQL from calling the function before the conditions have been tested.
const yieldQuery = `SELECT name FROM (
  SELECT l.relation::regclass::text AS name, blocker
  FROM pg_locks l, unnest(pg_blocking_pids(l.pid)) blocker JOIN pg_stat_activity a ON a.pid = blocker
  WHERE l.locktype = 'relation' AND NOT l.granted AND l.mode = 'AccessExclusiveLock'
    AND a.datname = current_database() AND a.usename = session_user AND a.application_name = '` + applicationName + `'
  OFFSET 0) blocked
WHERE pg_terminate_backend(blocker)`

// yielding runs work, which reads tables in other sessions, and watches it from this one. Such a read blocks TRUNCATE and
// most DDL, behind which all other statements would queue. yielding then ends the work, and returns errYielded. check is
// as for watching, and may be nil.
func (d *database) yielding(ctx context.Context, check func() error, work func(context.Context) error) error {
	return watching(ctx, func() error {
		blocked, err := d.list(ctx, yieldQuery)
		switch {
		case len(blocked) > 0:
			return markedError{fmt.Errorf("ram gave way to a statement on the %s that needs an exclusive lock on %s",
				d.side, blocked[0]), errYielded}
		case err != nil || check == nil:
			return err
		}
		return check()
	}, work)
}

// watching runs work in another goroutine, and calls check at yieldInterval. An error of check cancels the work, and is
// returned when the work has ended.
func watching(ctx context.Context, check func() error, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	finished := make(chan error, 1)
	go func() { finished <- work(ctx) }()
	ticker := time.NewTicker(yieldInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-finished:
			return err
		case <-ticker.C:
		}
		if err := check(); err != nil {
			cancel()
			<-finished
			return err
		}
	}
}

func ident(name string) string { return pgx.Identifier{name}.Sanitize() }

// literal quotes a string, for any value of standard_conforming_strings.
func literal(text string) string {
	text = strings.ReplaceAll(text, "'", "''")
	if strings.Contains(text, `\`) {
		return "E'" + strings.ReplaceAll(text, `\`, `\\`) + "'"
	}
	return "'" + text + "'"
}

// textArray returns an expression of type text[].
func textArray(items []string) string {
	quoted := make([]string, len(items))
	for i, item := range items {
		quoted[i] = literal(item)
	}
	return "ARRAY[" + commas(quoted) + "]::text[]"
}

func commas(items []string) string { return strings.Join(items, ", ") }

// maxListed limits the objects that one message names.
const maxListed = 10

// firstOf returns the first items, followed by the number of the others.
func firstOf(items []string) []string {
	if more := len(items) - maxListed; more > 0 {
		return append(items[:maxListed:maxListed], fmt.Sprintf("and %d more", more))
	}
	return items
}
