package hotset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// declareFunction declares the function of pg_prewarm in the current database. It must be committed, because a standby
// cannot create even a temporary function. The row is inserted directly, for two properties that CREATE FUNCTION does
// not offer together; see DESIGN.md.
//
//   - 16383 is the last OID of the objects that belong to PostgreSQL itself. pg_upgrade requires the library of every
//     function with a higher one.
//   - The row depends on no role and no default privileges. Its owner is the bootstrap superuser, whose OID is 10.
//
// See https://www.postgresql.org/docs/current/catalog-pg-proc.html.
const declareFunction = `
INSERT INTO pg_proc (oid, proname, pronamespace, proowner, proacl, prolang, probin, prosrc,
  pronargs, proargtypes, prorettype, proisstrict, prokind, provolatile, proparallel, procost,
  prorows, provariadic, prosupport, pronargdefaults, prosecdef, proleakproof, proretset)
SELECT 16383, 'ram_prewarm', 'pg_toast'::regnamespace, 10, ARRAY[makeaclitem(10, 10, 'EXECUTE', false)], oid,
  '$libdir/pg_prewarm', 'pg_prewarm',
  5, format('%s %s %2$s %s %3$s', 'regclass'::regtype::oid, 'text'::regtype::oid, 'int8'::regtype::oid)::oidvector,
  'int8'::regtype, true, 'f', 'v', 'u', 1,
  0, 0, 0, 0, false, false, false
FROM pg_language WHERE lanname = 'c' AND NOT ` + isDeclared + ` AND ` + hasLibrary

// dropFunction sets session_replication_role to keep event triggers from firing.
const dropFunction = `SET session_replication_role = replica; DROP FUNCTION IF EXISTS ` + signature

const (
	signature  = "pg_toast.ram_prewarm(regclass, text, text, int8, int8)"
	isDeclared = "(to_regprocedure('" + signature + "') IS NOT NULL)"
	hasLibrary = "EXISTS (SELECT FROM pg_available_extensions() WHERE name = 'pg_prewarm')"
)

// changeTimeout limits a session that declares or drops the function. It is shorter than the 5 s for which DROP DATABASE
// waits for sessions to end.
const changeTimeout = 3 * time.Second

// Server is a running server. Its methods use one session at a time, and skip the databases that accept none.
type Server struct {
	// Connect opens a superuser session in a database, or in any database if the name is empty.
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
}

// Declare declares the function that Fill needs in the given databases of a primary. It does nothing if pg_prewarm is
// not installed. A failure in one database does not affect the others.
func (s Server) Declare(ctx context.Context, databases []uint32) error {
	if len(databases) == 0 {
		return nil
	}
	return s.execIn(ctx, databases, declareFunction)
}

// Undeclare is the reverse of Declare, for all databases.
func (s Server) Undeclare(ctx context.Context) error { return s.execIn(ctx, nil, dropFunction) }

// execIn runs statements in the given databases, or in all if there are none.
func (s Server) execIn(ctx context.Context, oids []uint32, statements string) error {
	databases, err := s.databases(ctx, oids)
	if err != nil {
		return err
	}
	var errs []error
	for _, db := range databases {
		if err := s.exec(ctx, db.Name, statements); err != nil {
			errs = append(errs, fmt.Errorf("database %s: %w", db.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (s Server) exec(ctx context.Context, database, statements string) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	conn, err := s.Connect(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	_, err = conn.Exec(ctx, "SET lock_timeout = '100ms'; "+statements)
	return err
}

// database is a row of databasesQuery.
type database struct {
	OID  uint32
	Name string
}

// databasesQuery omits a database that an interrupted DROP DATABASE has left invalid (datconnlimit -2).
const databasesQuery = `
SELECT oid, datname FROM pg_database
WHERE datallowconn AND datconnlimit <> -2 AND ($1::oid[] IS NULL OR oid = ANY ($1)) ORDER BY array_position($1, oid)`

// databases returns the databases with the given OIDs in that order, or all if oids is nil.
func (s Server) databases(ctx context.Context, oids []uint32) ([]database, error) {
	conn, err := s.Connect(ctx, "")
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	rows, _ := conn.Query(ctx, databasesQuery, oids)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[database])
}
