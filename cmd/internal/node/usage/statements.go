package usage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/spec"
)

const (
	extensionName = "pg_stat_statements"
	// maxSearched limits the databases in which a request looks for the extension, because each needs a session.
	maxSearched = 30
	// minSlowdown is the least api.TopStatement.Slowdown.
	minSlowdown = 2

	// pg_settings omits a parameter of a library that is not loaded.
	loadedQuery = `SELECT EXISTS (SELECT FROM pg_settings WHERE name = 'pg_stat_statements.max')`

	viewsQuery = `
SELECT c.relname, c.oid::regclass::text, t.typarray, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid)
FROM pg_extension e
JOIN pg_depend d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
JOIN pg_class c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
JOIN pg_type t ON t.oid = c.reltype
WHERE e.extname = 'pg_stat_statements' AND c.relkind = 'v'`

	// countersQuery has the column of the time, the view, and a further condition.
	countersQuery = `
SELECT userid, dbid, queryid, calls, %s AS total, rows, query FROM %s AND calls > 0 AND queryid IS NOT NULL %s`

	// snapshotQuery returns the counters in the form that topQuery takes as $2. It has countersQuery.
	snapshotQuery = `
SELECT coalesce(json_agg(s), '[]') FROM (SELECT userid, dbid, queryid, calls, total, rows FROM (%s) counters) s`

	// topQuery returns the $3 statements whose time has grown most since a snapshot. It has countersQuery. A statement
	// whose counters have fallen was reset or evicted meanwhile, and counts from zero.
	topQuery = `
SELECT coalesce(json_agg(top ORDER BY total_ms DESC, id), '[]') FROM (
  SELECT queryid::text AS id, coalesce(query, '') AS statement, calls, total_ms, rows, earlier_mean_ms, all_ms,
    coalesce((SELECT datname FROM pg_database WHERE oid = dbid), '(dropped)') AS database,
    coalesce((SELECT rolname FROM pg_roles WHERE oid = userid), '(dropped)') AS "user"
  FROM (
    SELECT n.userid, n.dbid, n.queryid, left(n.query, 4096) AS query, n.calls - coalesce(e.calls, 0) AS calls,
      n.total - coalesce(e.total, 0) AS total_ms, n.rows - coalesce(e.rows, 0) AS rows,
      e.total / e.calls AS earlier_mean_ms, sum(n.total - coalesce(e.total, 0)) OVER () AS all_ms
    FROM (%s) n
    LEFT JOIN json_to_recordset($2) e (userid oid, dbid oid, queryid bigint, calls bigint, total float8, rows bigint)
      ON (e.userid, e.dbid, e.queryid) = (n.userid, n.dbid, n.queryid) AND e.calls <= n.calls AND e.total <= n.total
    WHERE n.calls > coalesce(e.calls, 0)
    ORDER BY total_ms DESC, n.queryid LIMIT $3) ranked) top`
)

// view is a view of the extension.
type view struct {
	// name is quoted, and has the schema.
	name string
	// arrayType is the OID of the array of its row type.
	arrayType uint32
	columns   []string
}

// source returns the view as a FROM item and the start of a WHERE clause, for a statement that queryJSON runs.
//
// The owner of the view's schema could rename that, and put an own view in its place, whose functions would then run as a
// superuser. The call of array_eq prevents that, although it is never evaluated: PostgreSQL rejects the statement while
// parsing it, unless the name still denotes the view whose type $1 has.
func (v view) source() string { return v.name + " v WHERE (true OR array_eq(ARRAY[v], $1))" }

// queryJSON runs a statement that reads source, and decodes its only value into out. args are $2 and the following
// parameters.
func (v view) queryJSON(ctx context.Context, conn *pgx.Conn, out any, sql string, args ...[]byte) error {
	types := make([]uint32, 1+len(args)) // the server infers those that are zero
	types[0] = v.arrayType
	result := conn.PgConn().ExecParams(ctx, sql, append([][]byte{nil}, args...), types, nil, nil).Read()
	if result.Err != nil {
		return result.Err
	}
	return json.Unmarshal(result.Rows[0][0], out)
}

// extension has the views of pg_stat_statements by their names.
type extension map[string]view

// counters returns countersQuery for the installed version of the extension.
func (e extension) counters() string {
	v := e[extensionName]
	total := "total_exec_time"
	if !slices.Contains(v.columns, total) {
		total = "total_time" // before version 1.8
	}
	condition := ""
	if slices.Contains(v.columns, "toplevel") {
		// The time of a statement within a function is also that of its caller.
		condition = "AND toplevel"
	}
	return fmt.Sprintf(countersQuery, total, v.source(), condition)
}

// resetAt returns when the statistics were reset, or zero before version 1.9 of the extension.
func (e extension) resetAt(ctx context.Context, conn *pgx.Conn) (time.Time, error) {
	info, exists := e[extensionName+"_info"]
	if !exists {
		return time.Time{}, nil
	}
	var at time.Time
	err := info.queryJSON(ctx, conn, &at, "SELECT coalesce(to_json(stats_reset), 'null') FROM "+info.source())
	return at.UTC(), err
}

// top returns the statements that have taken the most time since a result of snapshotQuery.
func (e extension) top(ctx context.Context, conn *pgx.Conn, snapshot []byte, limit int) ([]api.TopStatement, error) {
	var rows []struct {
		api.TopStatement
		AllMS float64 `json:"all_ms"`
	}
	sql := fmt.Sprintf(topQuery, e.counters())
	if err := e[extensionName].queryJSON(ctx, conn, &rows, sql, snapshot, []byte(strconv.Itoa(limit))); err != nil {
		return nil, err
	}
	statements := []api.TopStatement{}
	for _, row := range rows {
		s := row.TopStatement
		s.MeanMS = s.TotalMS / float64(s.Calls)
		s.Share = shareOf(s.TotalMS, row.AllMS)
		if s.EarlierMeanMS > 0 && s.MeanMS >= minSlowdown*s.EarlierMeanMS {
			s.Slowdown = math.Round(s.MeanMS / s.EarlierMeanMS)
		}
		statements = append(statements, s)
	}
	return statements, nil
}

// unavailable is the error for a server whose statements cannot be read until its configuration changes.
type unavailable struct {
	state   api.StatementsState
	message string
}

func (u unavailable) Error() string { return u.message }

// Statements returns the statements that have taken the most time, with their literals. If the server lacks
// pg_stat_statements, the result has the remedy. c is the current spec. It returns an error if the server cannot be
// queried before ctx ends.
func (r *Reader) Statements(
	ctx context.Context, inst *instance.Instance, c *spec.Cluster, request api.StatementsRequest,
) (api.TopStatements, error) {
	top, err := r.readStatements(ctx, inst, c, request)
	if u, is := errors.AsType[unavailable](err); is {
		top = api.TopStatements{At: time.Now().UTC(), State: u.state, Message: u.message, Statements: []api.TopStatement{}}
		top.Remedy, top.Snippet = remedyFor(u.state, c)
		return top, nil
	}
	if session.HasCode(err, encodingErrors...) {
		return top, fmt.Errorf("pg_stat_statements cannot convert a statement from a database with another encoding, "+
			"until pg_stat_statements_reset() removes it: %w", err)
	}
	return top, err
}

// encodingErrors are the SQLSTATEs character_not_in_repertoire and untranslatable_character.
var encodingErrors = []string{"22021", "22P05"}

func (r *Reader) readStatements(
	ctx context.Context, inst *instance.Instance, c *spec.Cluster, request api.StatementsRequest,
) (api.TopStatements, error) {
	withExtension := func(fn func(*pgx.Conn, extension) error) error {
		return r.statements.run(ctx, func() error { return r.findExtension(ctx, inst, c, fn) })
	}
	snapshot := json.RawMessage("[]")
	var began time.Time
	if request.Watch > 0 {
		err := withExtension(func(conn *pgx.Conn, e extension) error {
			began = time.Now()
			return e[extensionName].queryJSON(ctx, conn, &snapshot, fmt.Sprintf(snapshotQuery, e.counters()))
		})
		if err != nil {
			return api.TopStatements{}, err
		}
		// The request holds neither the gate nor a session meanwhile.
		if !clock.Sleep(ctx, request.Watch) {
			return api.TopStatements{}, ctx.Err()
		}
	}
	top := api.TopStatements{State: api.StatementsOK, Literals: true}
	err := withExtension(func(conn *pgx.Conn, e extension) (err error) {
		top.At = time.Now().UTC()
		if request.Watch > 0 {
			top.WatchSeconds = time.Since(began).Round(100 * time.Millisecond).Seconds()
		} else if top.Since, err = e.resetAt(ctx, conn); err != nil {
			return err
		}
		top.Statements, err = e.top(ctx, conn, snapshot, request.Limit)
		return err
	})
	if err != nil {
		return api.TopStatements{}, err
	}
	return top, nil
}

// findExtension runs fn in a database that has the extension, whose views show the statements of all databases. It
// returns an error of the type unavailable if there is none. The caller must hold the gate.
func (r *Reader) findExtension(
	ctx context.Context, inst *instance.Instance, c *spec.Cluster, fn func(*pgx.Conn, extension) error,
) error {
	databases, err := r.searchOrder(ctx, inst, c)
	if err != nil {
		return err
	}
	var searchErr error
	for _, database := range databases[:min(len(databases), maxSearched)] {
		found := false
		err := r.withSession(ctx, inst, database, func(conn *pgx.Conn) error {
			e, err := readExtension(ctx, conn)
			if err != nil || len(e) == 0 {
				return err
			}
			found = true
			return fn(conn, e)
		})
		if found {
			r.extensionIn = database
			return err
		}
		if err != nil {
			// Another database may have the extension too.
			searchErr = fmt.Errorf("look for %s in database %q: %w", extensionName, database, err)
		}
	}
	if searchErr != nil {
		return searchErr
	}
	where := "no database has the extension"
	if len(databases) > maxSearched {
		where = fmt.Sprintf("the extension is in none of the %d databases that were searched", maxSearched)
	}
	return unavailable{api.StatementsNotCreated, "pg_stat_statements is loaded, but " + where + "."}
}

// searchOrder returns the databases, beginning with those that probably have the extension. It returns an error of the
// type unavailable if the server has not loaded the library.
func (r *Reader) searchOrder(ctx context.Context, inst *instance.Instance, c *spec.Cluster) ([]string, error) {
	var databases []string
	err := r.withSession(ctx, inst, "", func(conn *pgx.Conn) (err error) {
		var loaded bool
		if err := conn.QueryRow(ctx, loadedQuery).Scan(&loaded); err != nil {
			return err
		}
		if !loaded {
			return unavailable{api.StatementsNotLoaded, "The server has not loaded pg_stat_statements."}
		}
		databases, err = session.Databases(ctx, conn)
		return err
	})
	likely := []string{r.extensionIn, declaredIn(c), pg.Database}
	rank := func(database string) int {
		if i := slices.Index(likely, database); i >= 0 {
			return i
		}
		return len(likely)
	}
	slices.SortStableFunc(databases, func(a, b string) int { return rank(a) - rank(b) })
	return databases, err
}

// readExtension returns an empty result if the session's database lacks the extension.
func readExtension(ctx context.Context, conn *pgx.Conn) (extension, error) {
	e := extension{}
	var name string
	var v view
	var columns pgtype.FlatArray[string]
	rows, _ := conn.Query(ctx, viewsQuery)
	_, err := pgx.ForEachRow(rows, []any{&name, &v.name, &v.arrayType, &columns}, func() error {
		v.columns = slices.Clone(columns)
		e[name] = v
		return nil
	})
	return e, err
}

// declaredIn returns a database in which the spec declares the extension, or an empty string.
func declaredIn(c *spec.Cluster) string {
	isDeclared := func(e spec.Extension) bool { return e.Name == extensionName && e.Ensure != spec.Absent }
	for _, d := range c.Databases {
		if d.Ensure != spec.Absent && slices.ContainsFunc(d.Extensions, isDeclared) {
			return d.Name
		}
	}
	return ""
}

// remedyFor returns api.TopStatements.Remedy and Snippet. It advises the database postgres, because the owner of an
// application's database could not restore the extension from a dump.
func remedyFor(state api.StatementsState, c *spec.Cluster) (remedy, snippet string) {
	if declaredIn(c) != "" {
		return "The spec declares the extension, but that is not in effect yet: see ramctrl status.", ""
	}
	remedy = "Add this to the cluster block of the spec, and apply it."
	if slices.ContainsFunc(c.Databases, func(d spec.Database) bool { return d.Name == pg.Database }) {
		remedy = "Add the extension to this block of the spec, and apply it."
	}
	snippet = fmt.Sprintf("database %q {\n  extension %q {}\n}", pg.Database, extensionName)
	if state == api.StatementsNotLoaded {
		return remedy + " That restarts the servers, one at a time.", snippet
	}
	return remedy + " That needs no restart, and the statistics so far are kept.", snippet
}
