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

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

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

// encoding returns the name of the database's encoding.
func (d *database) encoding() string { return d.PgConn().ParameterStatus("server_encoding") }

// transaction runs begin and then work. It commits if both succeed, and otherwise rolls back.
func (d *database) transaction(ctx context.Context, begin string, work func() error) error {
	err := inOrder(ctx, d.statement(begin), func(context.Context) error { return work() })
	if err != nil {
		_ = d.run(ctx, "ROLLBACK") // this fails only if the session has ended
		return err
	}
	return d.run(ctx, "COMMIT")
}

// statement returns a step of inOrder that runs a statement.
func (d *database) statement(sql string) func(context.Context) error {
	return func(ctx context.Context) error { return d.run(ctx, sql) }
}

// generated returns a step of inOrder that runs the statements which a query returns.
func (d *database) generated(query string) func(context.Context) error {
	return func(ctx context.Context) error {
		statements, err := d.list(ctx, query)
		if err != nil {
			return err
		}
		return d.run(ctx, statements...)
	}
}

// suspendTriggers keeps triggers, event triggers and foreign keys from acting in the current transaction on the cluster.
// Elsewhere it does nothing, because the session is not a superuser's.
func (d *database) suspendTriggers(ctx context.Context) error {
	if d.side != OnCluster {
		return nil
	}
	return d.run(ctx, "SET LOCAL session_replication_role = replica")
}

// inOrder calls steps until one fails.
func inOrder(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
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
		switch {
		case err != nil && ctx.Err() == nil:
			return err
		case err != nil: // the context has interrupted the statement, and explains it better
		case isDone:
			return nil
		default:
			clock.Sleep(ctx, backoff.Delay(time.Millisecond, 100*time.Millisecond, attempt/8))
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w while waiting for %s", context.Cause(ctx), condition)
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
	undefinedSchema   = "3F000"
	undefinedColumn   = "42703"
	undefinedFunction = "42883"
	undefinedTable    = "42P01"
	lockNotAvailable  = "55P03"
	objectInUse       = "55006"
	undefinedObject   = "42704"
	dependentObjects  = "2BP01"
)

// transactionTimeoutVersion is the first major version with transaction_timeout.
const transactionTimeoutVersion = 17

// setTransferSettings returns the statement that gives a role transferSettings in the database, or resets them. The
// processes of a subscription take no settings from its definition.
func (d *database) setTransferSettings(role string, set bool) string {
	settings := maps.Clone(transferSettings)
	if d.major >= transactionTimeoutVersion {
		settings["transaction_timeout"] = "0"
	}
	settings["role"] = "none" // a default of the database would make those processes act as the application's role
	var statements []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		action := "RESET " + name
		if set {
			action = fmt.Sprintf("SET %s = %s", name, literal(settings[name]))
		}
		statements = append(statements, fmt.Sprintf("ALTER ROLE %s IN DATABASE %s %s", ident(role), ident(d.name), action))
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
// most DDL, behind which all other statements would queue. yielding then ends the work, and returns errYielded.
func (d *database) yielding(ctx context.Context, work func(context.Context) error) error {
	return watching(ctx, func() error {
		blocked, err := d.list(ctx, yieldQuery)
		if len(blocked) == 0 {
			return err
		}
		return markedError{fmt.Errorf("ram gave way to a statement on the %s that needs an exclusive lock on %s",
			d.side, blocked[0]), errYielded}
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

// throttled returns a check for watching that calls check once a second, or less often if that takes long.
func throttled(check func() error) func() error {
	var due time.Time
	return func() error {
		began := time.Now()
		if began.Before(due) {
			return nil
		}
		err := check()
		due = time.Now().Add(max(time.Second, min(50*time.Since(began), 10*time.Second)))
		return err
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
