package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// indexesQuery lists the B-tree indexes that have storage, with the bytes of the index and its table. It omits those of
// temporary tables, whose sessions have ended. relpages may be outdated, and pg_relation_size would open each relation,
// so the size of the first file is the lower limit.
const indexesQuery = `
SELECT i.indexrelid, format('%I.%I', n.nspname, c.relname),
  greatest(c.relpages * current_setting('block_size')::int8, (pg_stat_file(pg_relation_filepath(c.oid), true)).size) +
  greatest(t.relpages * current_setting('block_size')::int8, (pg_stat_file(pg_relation_filepath(t.oid), true)).size)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_class t ON t.oid = i.indrelid
  JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_am a ON a.oid = c.relam
WHERE a.amname = 'btree' AND i.indisvalid AND i.indisready AND c.relkind = 'i'
  AND t.relkind IN ('r', 't', 'm') AND c.relpersistence <> 't'
ORDER BY c.relpages DESC, i.indexrelid`

type btreeIndex struct {
	OID  uint32
	Name string
	// Bytes is the size of the index and its table, both of which its check reads.
	Bytes int64
}

// sessionMemory is the maintenance_work_mem of a session. It limits the Bloom filter with which amcheck compares an index
// with its table, and so determines how likely a missing entry is found in an index of many million rows.
const sessionMemory = 128 * pg.MB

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
		config.RuntimeParams["maintenance_work_mem"] = sessionMemory.String()
		return pgx.ConnectConfig(ctx, config)
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the recovered server: %w", err)
	}
	return conn, nil
}

// checkAllIndexes compares every index in every database with its table, in concurrent sessions.
func (s *tempServer) checkAllIndexes(ctx context.Context, sessions int, checked *Checked) error {
	report(s.progress, RecoveryProgress{Phase: PhaseIndexes})
	databases, err := s.prepareDatabases(ctx, sessions)
	if err != nil {
		return err
	}
	var checks []*indexCheck
	for _, d := range databases {
		if d.function == "" {
			checked.Skipped = append(checked.Skipped, d.name)
			s.r.dir.Logger.Warn().Str("database", d.name).Msg("extension amcheck is not available: the indexes of the backup are not checked")
			continue
		}
		for _, index := range d.indexes {
			checks = append(checks, &indexCheck{database: d, index: index})
		}
	}
	err = s.runChecks(ctx, largestFirst(checks), sessions)
	// The results are in the order of the databases, whichever session has checked them.
	var damaged, unchecked, interrupted []string
	for _, c := range checks {
		switch pgErr, fromServer := errors.AsType[*pgconn.PgError](c.err); {
		case c.passed:
			checked.Indexes++
		case c.interrupted:
			interrupted = append(interrupted, c.String())
		case isCorrupt(c.err):
			damaged = append(damaged, c.String()+": "+describePgError(pgErr))
		case fromServer:
			unchecked = append(unchecked, c.String()+": "+describePgError(pgErr))
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		// The crash of one session ends all others, so any of these indexes may be the cause.
		return fmt.Errorf("%s: %w", strings.Join(interrupted, "; "), err)
	}
	checked.Databases = len(databases) - len(checked.Skipped)
	if len(damaged) > 0 {
		return fmt.Errorf("%w: %s", ErrCorrupt, listIndexes(damaged))
	}
	if len(unchecked) > 0 {
		return fmt.Errorf("%w: could not check %s", ErrUnchecked, listIndexes(unchecked))
	}
	return nil
}

// indexCheck is the check of one index. It has no result if it has not begun.
type indexCheck struct {
	database *checkedDatabase
	index    btreeIndex

	passed bool
	// interrupted is set if the session has failed, and err is the error that PostgreSQL has reported for the index.
	interrupted bool
	err         error
}

func (c *indexCheck) String() string {
	return fmt.Sprintf("database %s, index %s", c.database.name, c.index.Name)
}

// smallIndex is the btreeIndex.Bytes below which a check takes about as long as a new session.
const smallIndex = 4 << 20

// largestFirst returns the checks in the order in which they begin, so that no long one runs alone at the end. Small ones
// stay in the order of their databases, because a session must reconnect to change its database.
func largestFirst(checks []*indexCheck) []*indexCheck {
	return slices.SortedStableFunc(slices.Values(checks), func(a, b *indexCheck) int {
		return cmp.Compare(max(b.index.Bytes, smallIndex), max(a.index.Bytes, smallIndex))
	})
}

// runChecks runs the checks, and stores their results in them. It stops at the first failure of a session.
func (s *tempServer) runChecks(ctx context.Context, checks []*indexCheck, sessions int) error {
	queue := queueOf(checks)
	var reporting sync.Mutex
	progress := RecoveryProgress{Phase: PhaseIndexes, Total: int64(len(checks))}
	group, ctx := errgroup.WithContext(ctx)
	for range sessions {
		group.Go(func() error {
			checker := indexChecker{server: s}
			defer checker.close()
			for c := range queue {
				if err := checker.run(ctx, c); err != nil {
					c.interrupted = true
					return err
				}
				reporting.Lock()
				progress.Done++
				report(s.progress, progress)
				reporting.Unlock()
			}
			return nil
		})
	}
	return group.Wait()
}

// indexChecker runs one check at a time. It keeps its session until a check needs another database.
type indexChecker struct {
	server   *tempServer
	conn     *pgx.Conn
	database *checkedDatabase // of conn
}

// run stores the result of a check in it. It returns an error if the session fails.
func (w *indexChecker) run(ctx context.Context, c *indexCheck) error {
	if w.database != c.database || w.conn.IsClosed() {
		w.close()
		conn, err := w.server.session(ctx, c.database.name)
		if err != nil {
			return err
		}
		w.conn, w.database = conn, c.database
	}
	err := checkIndex(ctx, w.conn, c.database.function, c.index)
	if _, fromServer := errors.AsType[*pgconn.PgError](err); err != nil && !fromServer {
		return err
	}
	c.passed = err == nil
	c.err = err
	return nil
}

func (w *indexChecker) close() {
	if w.conn != nil {
		session.Close(w.conn)
	}
	w.conn, w.database = nil, nil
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

// checkedDatabase is a database that is ready for the checks of its indexes.
type checkedDatabase struct {
	name string
	// function is the result of amcheckFunction. There are no indexes if it is empty.
	function string
	indexes  []btreeIndex
}

// prepareDatabases calls prepareDatabase for all databases, in concurrent sessions. It returns the error of the first
// database that has one.
func (s *tempServer) prepareDatabases(ctx context.Context, sessions int) ([]*checkedDatabase, error) {
	names, err := s.databases(ctx)
	if err != nil {
		return nil, err
	}
	databases, errs := make([]*checkedDatabase, len(names)), make([]error, len(names))
	var group errgroup.Group
	group.SetLimit(sessions)
	for i, name := range names {
		group.Go(func() error {
			databases[i], errs[i] = s.prepareDatabase(ctx, name)
			return nil // the others continue, so that the reported error does not depend on timing
		})
	}
	_ = group.Wait()
	return databases, cmp.Or(errs...)
}

// prepareDatabase checks that the files of a database exist, installs amcheck, and lists the indexes.
func (s *tempServer) prepareDatabase(ctx context.Context, name string) (*checkedDatabase, error) {
	conn, err := s.session(ctx, name)
	// The code for a directory without PG_VERSION is also that of an invalid setting. The server's messages are in English.
	isEmptyDir := session.HasCode(err, "22023") && strings.Contains(err.Error(), "is not a valid data directory")
	if isEmptyDir || session.HasCode(err, "3D000", "58P01") { // the database has no directory, or a catalog has no file
		return nil, fmt.Errorf("%w: %w", ErrMissingFiles, err)
	}
	if err != nil {
		return nil, asCorrupt(err)
	}
	defer session.Close(conn)
	if err := checkFiles(ctx, conn); err != nil {
		return nil, asCorrupt(fmt.Errorf("database %s: %w", name, err))
	}
	d := &checkedDatabase{name: name}
	if d.function, err = amcheckFunction(ctx, conn); err != nil {
		return nil, asCorrupt(fmt.Errorf("database %s: %w", name, err))
	}
	if d.function == "" {
		return d, nil
	}
	rows, _ := conn.Query(ctx, indexesQuery)
	if d.indexes, err = pgx.CollectRows(rows, pgx.RowToStructByPos[btreeIndex]); err != nil {
		return nil, asCorrupt(fmt.Errorf("database %s: %w", name, err))
	}
	return d, nil
}

// missingFilesQuery lists the permanent relations with storage whose first file does not exist.
const missingFilesQuery = `
SELECT pg_catalog.format('%s (%s)', c.oid::pg_catalog.regclass, path)
FROM pg_catalog.pg_class c, pg_catalog.pg_relation_filepath(c.oid::pg_catalog.regclass) path
WHERE c.relpersistence = 'p' AND path IS NOT NULL AND (pg_catalog.pg_stat_file(path, true)).size IS NULL
ORDER BY c.oid LIMIT $1`

// checkFiles returns ErrMissingFiles unless every relation of a database has a file. No other check finds that, because
// the checksums cover only the files that the backup has.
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
