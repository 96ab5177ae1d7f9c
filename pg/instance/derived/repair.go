package derived

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// Verify checks on the upgraded primary whether a suspect is in order. It returns nil if the object is gone, if it is
// an index that was rebuilt or a pg.Deferred one that passes amcheck, or if every row agrees with it. Otherwise the error
// describes the obstacle without quoting a row. Only an index may be pg.Uncheckable.
func Verify(ctx context.Context, conn *pgx.Conn, s pg.Suspect) error {
	if s.Kind == pg.SuspectIndex {
		return verifyIndex(ctx, conn, s)
	}
	objects, err := listObjects(ctx, conn, s.TableOID)
	if err != nil {
		return err
	}
	objects = slices.DeleteFunc(objects, func(o object) bool { return o.Kind != s.Kind })
	// If none has the name, the object was dropped or renamed, and all that it could be are checked.
	if i := slices.IndexFunc(objects, func(o object) bool { return o.Name == s.Name }); i >= 0 {
		objects = objects[i : i+1]
	}
	for _, o := range objects {
		err := withScan(ctx, conn, []object{o}, func(rows *scan) error { return verifyRows(ctx, rows, o) })
		if err != nil {
			return errors.New(describe(err))
		}
	}
	return nil
}

// verifyRows returns an error at the first row that disagrees with an object.
func verifyRows(ctx context.Context, s *scan, o object) error {
	query, err := o.probeQuery(ctx, s.sandbox)
	if err != nil {
		return err
	}
	own, err := databaseSettings(ctx, s.conn)
	if err != nil {
		return err
	}
	for !s.done {
		rows, err := s.next(ctx)
		if err != nil || len(rows[0]) == 0 {
			return err
		}
		results, err := s.evaluate(ctx, query, s.inputsOf(o, rows), own)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(results, func(result string) bool { return result != agrees }); i >= 0 {
			return fmt.Errorf("the row with ctid %s is wrong", *rows[0][i])
		}
	}
	return nil
}

// ErrNotRebuilt is returned by Verify for an index that still has its files from the old version.
var ErrNotRebuilt = errors.New("it has not been rebuilt")

func verifyIndex(ctx context.Context, conn *pgx.Conn, s pg.Suspect) error {
	// pg_upgrade keeps the file number from PostgreSQL 15 on. Earlier versions use the OID for it.
	const query = "SELECT EXISTS (SELECT FROM pg_class WHERE oid = $1 AND relfilenode IN (oid, $2))"
	var isOld bool
	if err := conn.QueryRow(ctx, query, unprepared, s.IndexOID, s.IndexFile).Scan(&isOld); err != nil {
		return err
	}
	if isOld && !passesAmcheck(ctx, conn, s) {
		return ErrNotRebuilt
	}
	return nil
}

// VerifyFirst is the first Verify of a suspect on the upgraded primary. An index that has been replaced since the
// rehearsal may have been built by the old version, for example by a refresh of its materialized view. VerifyFirst
// therefore rebuilds it, unless that would block its table.
func VerifyFirst(ctx context.Context, conn *pgx.Conn, s pg.Suspect) error {
	if err := Verify(ctx, conn, s); err != nil || s.Kind != pg.SuspectIndex || s.Exclusion {
		return err
	}
	return Rebuild(ctx, conn, s)
}

// indexQuery finds an index of the table $1. It may have been renamed, or have another OID after REINDEX CONCURRENTLY.
const indexQuery = `SELECT indexrelid::regclass::text FROM pg_index
WHERE indrelid = $1 AND (indexrelid = $2 OR indexrelid::regclass::text = $3) AND indisvalid`

// leftoversQuery finds the invalid copies that an interrupted REINDEX CONCURRENTLY has left of the index $1.
//
// See https://www.postgresql.org/docs/current/sql-reindex.html#SQL-REINDEX-CONCURRENTLY.
const leftoversQuery = `SELECT copy.indexrelid::regclass::text
FROM pg_index original JOIN pg_class o ON o.oid = original.indexrelid
JOIN pg_index copy ON copy.indrelid = original.indrelid JOIN pg_class c ON c.oid = copy.indexrelid
WHERE o.oid = $1::text::regclass AND NOT copy.indisvalid
  AND starts_with(o.relname, substring(c.relname FROM '^(.+)_cc(?:new|old)\d*$'))`

// Rebuild rebuilds an index on the upgraded primary without blocking writes. PostgreSQL runs its functions as the
// table's owner. Rebuild does nothing if the index is gone, or is pg.Deferred and passes amcheck. It may be repeated after
// an interruption. Its error does not quote a row. The session keeps the settings of the database, with which the index
// is built.
func Rebuild(ctx context.Context, conn *pgx.Conn, s pg.Suspect) error {
	if passesAmcheck(ctx, conn, s) {
		return nil
	}
	own, err := databaseSettings(ctx, conn)
	if err != nil {
		return err
	}
	// The caller records the repair, so a failover must not lose it.
	if err := append(own, "synchronous_commit=on").apply(ctx, conn); err != nil {
		return err
	}
	names, err := column(ctx, conn, indexQuery, s.TableOID, s.IndexOID, s.Name)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := dropLeftovers(ctx, conn, name); err != nil {
			return err
		}
		if _, err := conn.Exec(ctx, "REINDEX INDEX CONCURRENTLY "+name); err != nil {
			// An invalid copy would slow down writes, and a unique one could reject them.
			return errors.Join(fmt.Errorf("REINDEX failed: %s", describe(err)), dropLeftovers(ctx, conn, name))
		}
	}
	return nil
}

func dropLeftovers(ctx context.Context, conn *pgx.Conn, index string) error {
	names, err := column(ctx, conn, leftoversQuery, index)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := conn.Exec(ctx, "DROP INDEX CONCURRENTLY IF EXISTS "+name); err != nil {
			return err
		}
	}
	return nil
}

// column returns the only column of a query's result.
func column(ctx context.Context, conn *pgx.Conn, query string, args ...any) ([]string, error) {
	rows, _ := conn.Query(ctx, query, append([]any{unprepared}, args...)...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
