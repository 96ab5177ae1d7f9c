// Package catalog reads a server's catalogs for package objects, and executes the statements that package objects
// plans.
//
// It uses superuser sessions in databases that untrusted roles may own. The sessions rely on pg.SessionSettings, which
// take precedence over ALTER DATABASE SET and pin search_path.
package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/extension"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Connect opens a superuser session with pg.SessionSettings in a database. An empty name stands for any database.
type Connect func(ctx context.Context, database string) (*pgx.Conn, error)

// ErrOutdatedPassword is returned by Server.Password for a password that may be older than the role's present one.
var ErrOutdatedPassword = errors.New("it does not have the password in effect: give every node the same file")

// Server manages the objects of a primary. Its methods are safe for concurrent use. They keep no session in a declared
// database between calls, because that would prevent dropping or renaming it.
type Server struct {
	Connect Connect
	// Password returns the declared password of a role, which may be hashed. Its errors must not contain the password.
	Password func(spec.Role) (string, error)
	// Verifies is session.Verifies or session.VerifierCache.Verifies.
	Verifies func(verifier, password string) bool
	// BeforeDrop, if not nil, is called before the first destructive statement of a call to Converge. If it fails, the
	// statement is not executed.
	BeforeDrop func(context.Context) error
	// LockTimeout is how long a statement in a transaction may wait for a lock. Zero means 2 seconds.
	LockTimeout time.Duration
	// Waiting and Requested are the arguments of objects.Plan.Hold for Converge. Only the first attempt after a request
	// waits for the whole LockTimeout with a statement that blocks queries.
	Waiting   []string
	Requested bool
	// Cache, if not nil, saves the logins to unchanged databases. Calls must then not be concurrent.
	Cache *Cache
}

// prepareSession makes the bootstrap superuser the owner of new extensions and publications, instead of ramd's own
// role. The lock timeout limits how long clients can queue behind a statement.
const prepareSession = `SELECT set_config('lock_timeout', '2s', false),
	(SELECT set_config('role', rolname, false) FROM pg_authid WHERE oid = 10 AND rolsuper)`

// with calls use with a new, prepared session in a database, and closes the session afterwards.
func (c Connect) with(ctx context.Context, database string, use func(*pgx.Conn) error) error {
	conn, err := c(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	err = prepareAndUse(ctx, conn, use)
	if ctx.Err() != nil { // otherwise the server would continue to execute the statement
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = conn.PgConn().CancelRequest(stop)
	}
	return err
}

// prepareAndUse applies prepareSession to a new session, and then calls use.
func prepareAndUse(ctx context.Context, conn *pgx.Conn, use func(*pgx.Conn) error) error {
	if _, err := conn.Exec(ctx, prepareSession); err != nil {
		return err
	}
	return use(conn)
}

// Reader returns an objects.Reader that uses one session for each call.
func (c Connect) Reader(ctx context.Context) objects.Reader {
	return func(database string, queries []objects.Query) error {
		return c.with(ctx, database, func(conn *pgx.Conn) error {
			_, err := read(ctx, conn, queries)
			return err
		})
	}
}

// read runs queries and decodes their results, which it also returns as JSON arrays.
func read(ctx context.Context, conn *pgx.Conn, queries []objects.Query) ([][]byte, error) {
	rows := make([][]byte, len(queries))
	for i, q := range queries {
		err := conn.QueryRow(ctx, "SELECT coalesce(json_agg(q), '[]') FROM ("+q.SQL+") q", q.Args...).Scan(&rows[i])
		if err != nil {
			return nil, fmt.Errorf("read the catalog: %w", err)
		}
	}
	return rows, decode(rows, queries)
}

func decode(rows [][]byte, queries []objects.Query) error {
	for i, q := range queries {
		if err := json.Unmarshal(rows[i], q.Into); err != nil {
			return fmt.Errorf("decode the catalog: %w", err)
		}
	}
	return nil
}

// Plan returns the plan for a spec, and changes nothing. pending is as in objects.Input. Plan returns an error if the
// server's catalogs cannot be read.
func (s Server) Plan(ctx context.Context, c *spec.Cluster, pending []string) (objects.Plan, error) {
	reader := s.Connect.Reader(ctx)
	if s.Cache != nil {
		reader = s.Cache.reader(ctx, s.Connect)
	}
	catalog, err := objects.Observe(c, reader)
	if err != nil {
		return objects.Plan{}, err
	}
	// A password is stale if the role's stored verifier does not match it. A hashed one is compared as it is.
	stale, problems := map[string]bool{}, []string(nil)
	for _, r := range c.Roles {
		if !r.HasPassword() {
			continue
		}
		switch password, err := s.Password(r); {
		case errors.Is(err, ErrOutdatedPassword) && catalog.Verifier(r) != "":
			// The role keeps its password. The file is a condition of the cluster, and must not hold up other changes.
		case err != nil:
			problems = append(problems, fmt.Sprintf("%s: %v", spec.RolePath(r.Name), err))
		case session.IsHashed(password):
			stale[r.Name] = catalog.Verifier(r) != password
		default:
			stale[r.Name] = !s.Verifies(catalog.Verifier(r), password)
		}
	}
	unknown, err := s.Connect.unknownLocales(ctx, catalog.NewLocales(c))
	if err != nil {
		return objects.Plan{}, err
	}
	plan := objects.Diff(objects.Input{Spec: c, Catalog: catalog, Pending: pending, StalePasswords: stale, UnknownLocales: unknown})
	plan.Problems, plan.NotCompared = append(plan.Problems, problems...), append(plan.NotCompared, problems...)
	return plan, nil
}

// Check is like Plan, and also reports as conflicts the new parameter values that the server would reject, such as an
// unknown time zone. It tests them in a transaction that it rolls back.
func (s Server) Check(ctx context.Context, c *spec.Cluster, pending []string) (objects.Plan, error) {
	plan, err := s.Plan(ctx, c, pending)
	// A trial is a standalone statement that fails for the same invalid values. A statement that reverts drift sets no
	// new value.
	trials := slices.DeleteFunc(slices.Clone(plan.Statements), func(s objects.Statement) bool { return s.Trial == "" || s.Drift })
	if err != nil || len(trials) == 0 {
		return plan, err
	}
	err = s.Connect.with(ctx, "", func(conn *pgx.Conn) error {
		results := map[string]error{} // by trial, because many roles can have the same parameters
		for _, statement := range trials {
			err, tried := results[statement.Trial]
			if !tried {
				err = beginTrial(ctx, conn, statement.Trial)
				if _, err := conn.Exec(ctx, "ROLLBACK"); err != nil {
					return err
				}
				results[statement.Trial] = err
			}
			if permanent(err) {
				plan.Conflicts = append(plan.Conflicts, conflict(statement, err))
			}
		}
		return nil
	})
	return plan, err
}

// beginTrial executes sql in a new transaction, which the caller must roll back.
func beginTrial(ctx context.Context, conn *pgx.Conn, sql string) error {
	if err := conn.PgConn().Exec(ctx, "BEGIN").Close(); err != nil {
		return err
	}
	_, err := conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Close()
	return err
}

// permanentClasses lists the SQLSTATE classes of errors that only a change of the spec or of the database can fix:
// feature not supported, invalid grantor, invalid role specification, data exception, dependent objects, invalid schema
// name, syntax error or access rule violation, and the PL/pgSQL errors that an event trigger raises.
//
// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
var permanentClasses = []string{"0A", "0L", "0P", "22", "2B", "3F", "42", "P0"}

// permanent reports whether err is an error of the server that retrying cannot fix.
func permanent(err error) bool {
	server, fromServer := errors.AsType[*pgconn.PgError](err)
	return fromServer && slices.Contains(permanentClasses, server.Code[:2]) && !slices.Contains(transient, server.Code)
}

func conflict(s objects.Statement, err error) state.ObjectConflict {
	return state.ObjectConflict{Path: s.Path, Text: fmt.Sprintf("%.200s: %v; correct the spec, or the database", s.SQL, err)}
}

// unknownLocales returns the locales that the server's operating system lacks. It tries each as a value of lc_time,
// which PostgreSQL validates like the locale of a new database. pg_collation cannot be used, because it lists only the
// locales that existed when initdb ran.
func (c Connect) unknownLocales(ctx context.Context, locales []string) (unknown []string, err error) {
	const invalidParameterValue = "22023"
	for _, locale := range locales {
		err := c.with(ctx, "", func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, "SELECT set_config('lc_time', $1, true)", locale)
			return err
		})
		if session.HasCode(err, invalidParameterValue) {
			unknown = append(unknown, locale)
		} else if err != nil {
			return nil, fmt.Errorf("check locale %q: %w", locale, err)
		}
	}
	return unknown, nil
}

// maxPasses limits the number of plans that Converge executes. Another pass is needed after a transient failure, after
// clients have changed the catalog, and after a statement with effects that the plan does not model, such as REASSIGN
// OWNED.
const maxPasses = 5

// Converge plans and executes repeatedly until no runnable statements remain or the failures are not transient. It
// returns the last plan and the committed statements. Failed statements are reported in the plan's Problems or, if
// retrying cannot fix them, in its Conflicts. An error means that the server's catalogs could not be read. Converge can
// be interrupted at any point and called again.
//
// A failed transaction is retried in the next pass, so a locked object delays the others by only one lock timeout.
func (s Server) Converge(ctx context.Context, c *spec.Cluster, pending []string) (rest objects.Plan, done []objects.Statement, err error) {
	run := &execution{Server: s, spec: c}
	for pass := 0; ; pass++ {
		if rest, err = s.Plan(ctx, c, pending); err != nil {
			return rest, run.done, err
		}
		// Hold removes the renames and drops of databases that must not be attempted now, and Runnable the statements
		// that wait for a restart.
		rest = rest.Hold(s.Waiting, s.Requested)
		run.isRetry = pass > 0 || !s.Requested
		statements := rest.Runnable()
		conflicts := run.conflictsIn(statements)
		switch {
		case len(statements) == 0:
			// The server has converged as far as it can.
		case len(run.problems)+len(conflicts) > 0 && (!run.transient || pass == maxPasses):
			// The previous pass has failed, and another would not help or is not allowed.
			rest.Problems, rest.Conflicts = append(rest.Problems, run.problems...), append(rest.Conflicts, conflicts...)
		case pass == maxPasses:
			rest.Problems = append(rest.Problems, statements[0].Path+": the statements succeed, but the object still differs from the spec")
		default:
			run.execute(ctx, statements, rest.Unreadable)
			if run.transient {
				clock.Sleep(ctx, time.Duration(pass+1)*100*time.Millisecond)
			}
			continue
		}
		return rest, run.done, nil
	}
}

// execution is the state of one Converge.
type execution struct {
	Server
	spec *spec.Cluster
	done []objects.Statement
	// isRetry is set unless the current pass is the first one after a request.
	isRetry bool

	// These fields describe the failures of the current pass: the messages of those that may be temporary, the
	// permanent errors, whether any was transient, and the affected objects and databases.
	problems                     []string
	refused                      map[string]error // by statementKey
	transient                    bool
	failedPaths, failedDatabases map[string]bool
}

func statementKey(s objects.Statement) string { return s.Database + "\x00" + s.SQL }

// conflictsIn returns the permanent errors of the last pass for the statements of a new plan. A statement that is no
// longer planned has failed only because a client changed the object at the same time.
func (e *execution) conflictsIn(statements []objects.Statement) (conflicts []state.ObjectConflict) {
	for _, s := range statements {
		if err := e.refused[statementKey(s)]; err != nil {
			conflicts = append(conflicts, conflict(s, err))
		}
	}
	return conflicts
}

// execute runs one pass. A failure postpones only the statements that are in the same database or depend on the failed
// object. unreadable has the paths of the objects that could not be observed, which count as failed. The statements of
// a standalone phase, such as CREATE DATABASE, are executed one by one.
func (e *execution) execute(ctx context.Context, statements []objects.Statement, unreadable []string) {
	e.problems = nil
	e.refused = map[string]error{}
	e.transient = false
	e.failedPaths, e.failedDatabases = map[string]bool{}, map[string]bool{}
	for _, path := range unreadable {
		e.failedPaths[path] = true
	}
	for len(statements) > 0 {
		// A batch has the consecutive statements of one phase and database.
		first := statements[0]
		belongsToBatch := func(s objects.Statement) bool {
			return !first.Phase.Standalone() && s.Phase == first.Phase && s.Database == first.Database
		}
		n := 1
		for n < len(statements) && belongsToBatch(statements[n]) {
			n++
		}
		batch := slices.DeleteFunc(slices.Clone(statements[:n]), e.postpones)
		statements = statements[n:]
		for len(batch) > 0 && ctx.Err() == nil {
			batch = e.commit(ctx, batch)
		}
	}
}

// postpones reports whether a statement must wait because of an earlier failure. If so, postpones marks the statement's
// object as failed too.
func (e *execution) postpones(s objects.Statement) bool {
	// Needs has the objects whose earlier statements must have succeeded. A failure of the statement's own object has
	// already been reported.
	i := slices.IndexFunc(s.Needs, func(path string) bool { return e.failedPaths[path] })
	if i >= 0 && s.Needs[i] != s.Path {
		e.problems = append(e.problems, fmt.Sprintf("%s: %.200s waits for %s, which may replace its privileges or ownership",
			s.Path, s.SQL, s.Needs[i]))
	}
	postponed := i >= 0 || e.failedDatabases[spec.DatabasePath(s.Database)]
	e.failedPaths[s.Path] = e.failedPaths[s.Path] || postponed
	return postponed
}

// transient lists the SQLSTATEs after which a transaction is retried: internal_error (the code of "tuple concurrently
// updated"), lock_not_available, deadlock_detected, serialization_failure, undefined_table and undefined_function. The
// last two occur if an object was dropped after planning.
var transient = []string{"XX000", "55P03", "40P01", "40001", "42P01", "42883"}

// commit executes a batch as one transaction. If a statement fails, commit returns the statements to retry. For a batch
// of roles, these are the statements for the other roles. For a batch within a database there are none, because the
// changes to a database must be atomic. So must the renames of roles and databases.
func (e *execution) commit(ctx context.Context, batch []objects.Statement) (rest []objects.Statement) {
	at := batch[0]
	err := e.attempt(ctx, batch, &at)
	if err == nil {
		e.done = append(e.done, batch...)
		return nil
	}
	server, fromServer := errors.AsType[*pgconn.PgError](err)
	if fromServer && slices.Contains(transient, server.Code) {
		e.transient = true
	}
	// The detail is omitted for a statement that sets a password, because it could quote the verifier.
	if fromServer && server.Detail != "" && at.PasswordOf == "" {
		err = fmt.Errorf("%w: %.300s", err, server.Detail)
	}
	if permanent(err) {
		e.refused[statementKey(at)] = err
	} else {
		e.problems = append(e.problems, fmt.Sprintf("%s: %.200s: %v", at.Path, at.SQL, err))
	}
	// Later statements in a database are postponed if its creation, or a change of its contents, has failed.
	if at.Phase == objects.PhaseCreateDatabases {
		e.failedDatabases[at.Path] = true
	} else if at.Phase == objects.PhaseContents {
		e.failedDatabases[spec.DatabasePath(at.Database)] = true
	}
	return slices.DeleteFunc(batch, func(s objects.Statement) bool {
		// An error that is not the server's, such as a lost connection, concerns the whole batch. The exception is a
		// password that cannot be obtained, which concerns only its role.
		affectsAll := !fromServer && at.PasswordOf == ""
		isAtomic := s.Database != "" || s.Phase == objects.PhaseRenames
		failed := s.Path == at.Path || isAtomic || affectsAll
		e.failedPaths[s.Path] = e.failedPaths[s.Path] || failed
		return failed
	})
}

// attempt executes a batch once. It leaves the statement that failed in at.
func (e *execution) attempt(ctx context.Context, batch []objects.Statement, at *objects.Statement) error {
	if err := e.beforeDrop(ctx, batch); err != nil {
		return err
	}
	return e.Connect.with(ctx, at.Database, func(conn *pgx.Conn) error { return e.run(ctx, conn, batch, at) })
}

// beforeDrop calls Server.BeforeDrop if a batch is destructive, unless an earlier call has succeeded.
func (e *execution) beforeDrop(ctx context.Context, batch []objects.Statement) error {
	if e.BeforeDrop == nil || !slices.ContainsFunc(batch, func(s objects.Statement) bool { return s.Destructive }) {
		return nil
	}
	if err := e.BeforeDrop(ctx); err != nil {
		return err
	}
	e.BeforeDrop = nil
	return nil
}

// hideStatements keeps the text of a session's statements out of the server log, pg_stat_activity, pg_stat_statements
// and pgaudit, in addition to pg.SessionSettings.
const hideStatements = `SET log_min_error_statement = panic; SET track_activities = off;
	SET debug_print_parse = off; SET debug_print_rewritten = off; SET debug_print_plan = off; SET log_min_messages = warning;
	SET pg_stat_statements.track = 'none'; SET pg_stat_monitor.pgsm_track = 'none'; SET pgaudit.log = 'none'`

// slotTimeout limits the creation of a logical slot, which waits for all running transactions without blocking any.
const slotTimeout = `SET lock_timeout = '1min'`

// retryLockTimeout is the lock timeout of repeated attempts to lock tables. Queries queue behind each attempt, and a
// long transaction can cause many attempts.
const retryLockTimeout = 100 * time.Millisecond

// run executes a batch. It stores each statement in *at before executing it, so that the caller can identify the one
// that failed.
func (e *execution) run(ctx context.Context, conn *pgx.Conn, batch []objects.Statement, at *objects.Statement) error {
	var before []string
	if slices.ContainsFunc(batch, func(s objects.Statement) bool { return s.PasswordOf != "" }) {
		before = append(before, hideStatements)
	}
	lockTimeout := e.LockTimeout
	if e.isRetry && slices.ContainsFunc(batch, func(s objects.Statement) bool { return s.LocksTables }) {
		lockTimeout = retryLockTimeout
	}
	if lockTimeout > 0 && !at.Phase.Standalone() {
		before = append(before, fmt.Sprintf("SET lock_timeout = %d", lockTimeout.Milliseconds()))
	}
	if at.Phase == objects.PhaseSlots {
		before = append(before, slotTimeout)
	}
	if !at.Phase.Standalone() {
		before = append(before, "BEGIN") // closing the session rolls it back
	}
	for _, sql := range before {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return err
		}
	}
	for _, *at = range batch {
		if err := requireNoObjects(ctx, conn, at.RequireNoObjectsOf); err != nil {
			return err
		}
		if err := e.runStatement(ctx, conn, *at); err != nil {
			return err
		}
	}
	if at.Phase.Standalone() {
		return nil
	}
	_, err := conn.Exec(ctx, "COMMIT")
	return err
}

func (e *execution) runStatement(ctx context.Context, conn *pgx.Conn, s objects.Statement) error {
	if s.UpdatesExtension != "" {
		_, err := extension.Update(ctx, conn, s.UpdatesExtension, s.SQL)
		return err
	}
	sql, err := e.withVerifier(s)
	if err != nil {
		return err
	}
	// This protocol accepts only one statement.
	_, err = conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Close()
	return err
}

// requireNoObjects returns an error if a role owns objects in the session's database. It does nothing for an empty
// name.
func requireNoObjects(ctx context.Context, conn *pgx.Conn, role string) error {
	if role == "" {
		return nil
	}
	// REASSIGN OWNED skips default privileges and user mappings, which hold no data.
	var owns bool
	err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_shdepend JOIN pg_authid r ON r.oid = refobjid JOIN pg_database d ON d.oid = dbid
		WHERE refclassid = 'pg_authid'::regclass AND rolname = $1 AND datname = current_database() AND deptype = 'o'
		AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass))`, role).Scan(&owns)
	if err != nil {
		return err
	}
	if owns {
		return errors.New("the role still owns objects, which the statement would drop; name their new owner with reassign_to")
	}
	return nil
}

// withVerifier returns the SQL to execute. In a statement that sets a password, it replaces the placeholder with the
// role's verifier, which plans never contain.
func (e *execution) withVerifier(s objects.Statement) (string, error) {
	if s.PasswordOf == "" {
		return s.SQL, nil
	}
	password, err := e.Password(e.spec.Roles[slices.IndexFunc(e.spec.Roles, func(r spec.Role) bool { return r.Name == s.PasswordOf })])
	if err != nil {
		return "", err
	}
	verifier := password
	if !session.IsHashed(password) {
		verifier, err = session.Verifier(password)
	}
	return strings.TrimSuffix(s.SQL, objects.VerifierPlaceholder) + "'" + verifier + "'", err
}
