package hotset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// hiddenFunction is the copy of pg_prewarm's function that ram 0.2 has put into each busy database.
const hiddenFunction = "pg_toast.ram_prewarm(regclass, text, text, int8, int8)"

// changeTimeout limits a session that drops hiddenFunction. It is shorter than the 5 s for which DROP DATABASE waits for
// sessions to end.
const changeTimeout = 3 * time.Second

// Server is a running server. Its methods use one session at a time, and skip the databases that accept none.
type Server struct {
	// Connect opens a superuser session in a database, or in any database if the name is empty.
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
}

// DropHiddenFunction removes the function of ram 0.2 from all databases of a primary. A failure in one database does not
// affect the others.
func (s Server) DropHiddenFunction(ctx context.Context) error {
	databases, err := s.databases(ctx, nil)
	if err != nil {
		return err
	}
	var errs []error
	for _, db := range databases {
		if err := s.dropIn(ctx, db.Name); err != nil {
			errs = append(errs, fmt.Errorf("database %s: %w", db.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (s Server) dropIn(ctx context.Context, database string) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	conn, err := s.Connect(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	var exists bool
	err = conn.QueryRow(ctx, "SELECT to_regprocedure($1) IS NOT NULL", hiddenFunction).Scan(&exists)
	if err != nil || !exists {
		return err
	}
	// session_replication_role keeps event triggers from firing.
	_, err = conn.Exec(ctx, "SET lock_timeout = '100ms'; SET session_replication_role = replica; DROP FUNCTION "+hiddenFunction)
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
