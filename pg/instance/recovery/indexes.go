package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/instance/session"
)

// indexesQuery lists the B-tree indexes that have storage, the largest first. It omits those of temporary tables, whose
// sessions have ended.
const indexesQuery = `
SELECT i.indexrelid, format('%I.%I', n.nspname, c.relname)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_class t ON t.oid = i.indrelid
  JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_am a ON a.oid = c.relam
WHERE a.amname = 'btree' AND i.indisvalid AND i.indisready AND c.relkind = 'i'
  AND t.relkind IN ('r', 't', 'm') AND c.relpersistence <> 't'
ORDER BY c.relpages DESC, i.indexrelid`

type btreeIndex struct {
	OID  uint32
	Name string
}

// session opens a superuser session on the temporary server, in a default database if database is empty. It leaves
// search_path unchanged, because index expressions may depend on it. Event triggers do not fire.
func (s *tempServer) session(ctx context.Context, database string) (*pgx.Conn, error) {
	// Connect tries ramd's superuser roles and default databases in turn. fallback is the database of each attempt.
	conn, err := s.loginCache.Connect(ctx, func(ctx context.Context, role, fallback string) (*pgx.Conn, error) {
		config, err := s.r.login().ConnConfig(role, cmp.Or(database, fallback))
		if err != nil {
			return nil, err
		}
		config.Port = uint16(s.port)
		delete(config.RuntimeParams, "search_path")
		config.RuntimeParams["session_replication_role"] = "replica"
		config.RuntimeParams["maintenance_work_mem"] = "128MB"
		return pgx.ConnectConfig(ctx, config)
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the recovered server: %w", err)
	}
	return conn, nil
}

// checkAllIndexes compares every index in every database with its table.
func (s *tempServer) checkAllIndexes(ctx context.Context, progress func(RecoveryProgress), checked *Checked) error {
	report(progress, RecoveryProgress{Phase: PhaseIndexes})
	databases, err := s.databases(ctx)
	if err != nil {
		return err
	}
	var failed failedIndexes
	for _, database := range databases {
		if err := s.checkDatabase(ctx, database, progress, checked, &failed); err != nil {
			return err
		}
	}
	if len(failed.damaged) > 0 {
		return fmt.Errorf("%w: %s", ErrCorrupt, listIndexes(failed.damaged))
	}
	if len(failed.unchecked) > 0 {
		return fmt.Errorf("%w: could not check %s", ErrUnchecked, listIndexes(failed.unchecked))
	}
	return nil
}

// failedIndexes describes the indexes that have not passed their check.
type failedIndexes struct {
	// damaged are those for which PostgreSQL has reported corruption, and unchecked those with any other error.
	damaged, unchecked []string
}

// listIndexes returns the number of the descriptions of indexes, and the first of them.
func listIndexes(indexes []string) string {
	more := ""
	if len(indexes) > maxNamed {
		more = fmt.Sprintf("; and %d more", len(indexes)-maxNamed)
	}
	count := fmt.Sprintf("%d indexes", len(indexes))
	if len(indexes) == 1 {
		count = "1 index"
	}
	return fmt.Sprintf("%s: %s%s", count, strings.Join(indexes[:min(len(indexes), maxNamed)], "; "), more)
}

// databases returns the names of the databases that accept connections.
func (s *tempServer) databases(ctx context.Context) (names []string, err error) {
	conn, err := s.session(ctx, "")
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	return session.Databases(ctx, conn)
}

// checkDatabase checks the indexes of a database, and adds the results to checked and failed. Without amcheck, it checks
// only that the files exist, and lists the database as skipped.
func (s *tempServer) checkDatabase(
	ctx context.Context, database string, progress func(RecoveryProgress), checked *Checked, failed *failedIndexes,
) error {
	conn, err := s.session(ctx, database)
	if session.HasCode(err, "3D000", "58P01") { // the database has no directory, or a catalog has no file
		return fmt.Errorf("%w: %w", ErrMissingFiles, err)
	}
	if err != nil {
		return asCorrupt(err)
	}
	defer session.Close(conn)
	if err := checkFiles(ctx, conn); err != nil {
		return asCorrupt(fmt.Errorf("database %s: %w", database, err))
	}
	function, err := amcheckFunction(ctx, conn)
	if err != nil {
		return asCorrupt(fmt.Errorf("database %s: %w", database, err))
	}
	if function == "" {
		checked.Skipped = append(checked.Skipped, database)
		s.r.dir.Logger.Warn().Str("database", database).Msg("extension amcheck is not available: the indexes of the backup are not checked")
		return nil
	}
	rows, _ := conn.Query(ctx, indexesQuery)
	indexes, err := pgx.CollectRows(rows, pgx.RowToStructByPos[btreeIndex])
	if err != nil {
		return asCorrupt(fmt.Errorf("database %s: %w", database, err))
	}
	for n, index := range indexes {
		err := checkIndex(ctx, conn, function, index)
		name := fmt.Sprintf("database %s, index %s", database, index.Name)
		switch pgErr, fromServer := errors.AsType[*pgconn.PgError](err); {
		case err == nil:
			checked.Indexes++
		case ctx.Err() != nil:
			return ctx.Err()
		case isCorrupt(err):
			failed.damaged = append(failed.damaged, name+": "+describePgError(pgErr))
		case fromServer:
			failed.unchecked = append(failed.unchecked, name+": "+describePgError(pgErr))
		default:
			return fmt.Errorf("%s: %w", name, err)
		}
		report(progress, RecoveryProgress{Phase: PhaseIndexes, Done: int64(n + 1), Total: int64(len(indexes))})
	}
	checked.Databases++
	return nil
}

// missingFilesQuery lists the permanent relations with storage whose first file does not exist.
const missingFilesQuery = `
SELECT pg_catalog.format('%s (%s)', c.oid::pg_catalog.regclass, path)
FROM pg_catalog.pg_class c, pg_catalog.pg_relation_filepath(c.oid::pg_catalog.regclass) path
WHERE c.relpersistence = 'p' AND path IS NOT NULL AND (pg_catalog.pg_stat_file(path, true)).size IS NULL
ORDER BY c.oid LIMIT $1`

// checkFiles returns ErrMissingFiles unless every relation of a database has a file. No other check finds that, because
// the manifest and pg_checksums cover only the files that the server has sent.
func checkFiles(ctx context.Context, conn *pgx.Conn) error {
	rows, _ := conn.Query(ctx, missingFilesQuery, maxNamed)
	missing, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(missing) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s; check them on the server, and run ramctrl backup create --full", ErrMissingFiles,
		strings.Join(missing, ", "))
}

// amcheckFunction returns the name, with schema, of the function that checks an index. It is
// empty if amcheck is not installed on this host.
func amcheckFunction(ctx context.Context, conn *pgx.Conn) (string, error) {
	var available bool
	err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_available_extensions WHERE name = 'amcheck')").Scan(&available)
	if err != nil || !available {
		return "", err
	}
	// pg_catalog is the only schema that every database has.
	if _, err := conn.Exec(ctx,
		"SET client_min_messages = error; CREATE EXTENSION IF NOT EXISTS amcheck WITH SCHEMA pg_catalog"); err != nil {
		return "", fmt.Errorf("create extension amcheck: %w", err)
	}
	var function string
	err = conn.QueryRow(ctx, `SELECT format('%I.bt_index_check', n.nspname) FROM pg_extension e
JOIN pg_namespace n ON n.oid = e.extnamespace WHERE e.extname = 'amcheck'`).Scan(&function)
	return function, err
}

// checkIndex verifies an index and that it contains all rows of its table. If that fails for a reason other than
// corruption, for example because a function in an index expression does not work here, it verifies only the index
// structure.
//
// See https://www.postgresql.org/docs/current/amcheck.html.
func checkIndex(ctx context.Context, conn *pgx.Conn, function string, index btreeIndex) error {
	_, err := conn.Exec(ctx, "SELECT "+function+"($1::pg_catalog.oid::pg_catalog.regclass, true)", index.OID)
	if err == nil || isCorrupt(err) {
		return err
	}
	if ctx.Err() != nil || conn.IsClosed() {
		return err
	}
	_, err = conn.Exec(ctx, "SELECT "+function+"($1::pg_catalog.oid::pg_catalog.regclass, false)", index.OID)
	return err
}

// isCorrupt reports whether an error is data_corrupted or index_corrupted.
func isCorrupt(err error) bool { return session.HasCode(err, "XX001", "XX002") }

func asCorrupt(err error) error {
	if isCorrupt(err) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

func describePgError(e *pgconn.PgError) string {
	if e.Detail == "" {
		return e.Message
	}
	return e.Message + " (" + strings.Join(strings.Fields(e.Detail), " ") + ")"
}
