package derived

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// unprepared keeps a query from using a named statement, which a user's function could replace with its own.
const unprepared = pgx.QueryExecModeDescribeExec

var (
	errDropped  = errors.New("it was dropped meanwhile")
	errTampered = errors.New("a function of the table has changed the session")
	errAwaited  = errors.New("the check gave way to a session that waited for the table")
)

// sandbox is a transaction in which queries run with the privileges of a table's owner.
//
// SET ROLE would not suffice, because a function can reset the role. PostgreSQL forbids that in a SECURITY DEFINER
// function, so each query runs in a temporary one that belongs to the owner. The transaction is read-only, and is
// always rolled back, which discards whatever a function has left for the superuser to execute, such as a cursor WITH
// HOLD or a changed search_path.
type sandbox struct {
	conn *pgx.Conn
}

// With synchronize_seqscans off, a scan begins at the first block, so that its position shows its progress.
// checkReadsNoTable needs track_counts.
const sandboxSetup = "BEGIN;" + sandboxLimits + `
SET LOCAL track_counts = on; SET LOCAL synchronize_seqscans = off;
SET LOCAL session_replication_role = replica; SET LOCAL client_min_messages = error;
CREATE FUNCTION pg_temp.as_owner(query text, batch text[], OUT result text[]) SECURITY DEFINER LANGUAGE plpgsql AS $$
BEGIN
  IF batch IS NULL THEN EXECUTE query; ELSE EXECUTE query INTO result USING batch; END IF;
END $$;
ALTER FUNCTION pg_temp.as_owner OWNER TO %[1]s; GRANT EXECUTE ON FUNCTION pg_temp.as_owner TO %[1]s;
%[2]s` + sandboxSeal

const (
	sandboxLimits = `
SET LOCAL lock_timeout = '2s'; SET LOCAL statement_timeout = '1min'; SET LOCAL search_path = pg_catalog, pg_temp;`
	sandboxSeal = `
SET LOCAL transaction_read_only = on; SAVEPOINT clean`
)

// withSandbox calls fn with a sandbox of the role owner. setup are statements that run first, as the superuser.
func withSandbox(ctx context.Context, conn *pgx.Conn, owner, setup string, fn func(*sandbox) error) (err error) {
	defer func() {
		// A rollback does not remove the prepared statements that a function has created.
		_, rollbackErr := conn.Exec(ctx, "ROLLBACK")
		err = errors.Join(err, rollbackErr, conn.DeallocateAll(ctx))
	}()
	if _, err := conn.Exec(ctx, fmt.Sprintf(sandboxSetup, owner, setup)); err != nil {
		return err
	}
	return fn(&sandbox{conn})
}

// batch has some rows of a table by column, in their text form. The first column has their positions (ctid).
type batch [][]*string

// first returns the first n rows.
func (b batch) first(n int) (rows batch) {
	for _, values := range b {
		rows = append(rows, values[:n])
	}
	return rows
}

// evaluate runs a query that returns one array of text, with rows as its parameter and with additional settings, and
// undoes its effects. The sandbox remains usable after PostgreSQL has rejected the query.
func (s *sandbox) evaluate(ctx context.Context, query string, rows batch, with settings) (results []string, err error) {
	defer func() {
		_, rollbackErr := s.conn.Exec(ctx, "ROLLBACK TO clean")
		err = errors.Join(err, rollbackErr)
	}()
	if err := with.apply(ctx, s.conn); err != nil {
		return nil, err
	}
	err = s.conn.QueryRow(ctx, "SELECT pg_temp.as_owner($1, $2)", unprepared, query, [][]*string(rows)).Scan(&results)
	return results, err
}

// checkReadsNoTable returns an error if a query reads a table or an index other than the catalogs. Its result on the new
// server would then prove nothing, because that server has no rows.
func (s *sandbox) checkReadsNoTable(ctx context.Context, query string, rows batch, with settings) error {
	const countReads = `SELECT sum(pg_stat_get_xact_numscans(oid) + pg_stat_get_xact_blocks_fetched(oid))::text
		FROM pg_class WHERE oid >= 16384`
	before, err := column(ctx, s.conn, countReads)
	if err != nil {
		return err
	}
	_, _ = s.evaluate(ctx, query, rows, with) // the reads of a query that fails count too
	after, err := column(ctx, s.conn, countReads)
	if err == nil && !slices.Equal(before, after) {
		return errors.New("it reads a table, whose rows the rehearsal lacks")
	}
	return err
}

// scan reads some columns of one table, in one snapshot.
type scan struct {
	*sandbox
	// columns are the quoted names of the columns of each batch, after the first.
	columns []string
	// blocks is the size of the table when the scan began, and block is where it has arrived.
	blocks, block int64
	// rows counts the rows that were read, and done is set if there are no more.
	rows int64
	done bool
	// batchRows is the size of the next batch.
	batchRows int
}

// A batch doubles from minBatchRows until it has maxBatchRows, or about maxBatchBytes.
const (
	minBatchRows  = 16
	maxBatchRows  = 4096
	maxBatchBytes = 1 << 20
)

// withScan calls fn with a scan of the columns that some objects of one table need. It does not call fn if the table
// has no blocks.
func withScan(ctx context.Context, conn *pgx.Conn, objects []object, fn func(*scan) error) error {
	table := objects[0]
	s := scan{batchRows: minBatchRows}
	for _, o := range objects {
		s.columns = append(s.columns, o.Columns...)
	}
	s.columns = slices.Compact(slices.Sorted(slices.Values(s.columns)))
	// The view belongs to the superuser, so no policy of the table hides a row. The owner could disable those anyway.
	setup := fmt.Sprintf(`CREATE TEMP VIEW ram_rows AS SELECT %s FROM ONLY %s; GRANT SELECT ON ram_rows TO %s;`,
		strings.Join(append([]string{`ctid AS "ram position"`}, s.columns...), ", "), table.Table, table.Owner)
	return withSandbox(ctx, conn, table.Owner, setup, func(box *sandbox) error {
		s.sandbox = box
		err := conn.QueryRow(ctx, sizeQuery, unprepared, table.TableOID).Scan(&s.blocks)
		if errors.Is(err, pgx.ErrNoRows) {
			return errors.New("it was renamed or replaced meanwhile")
		}
		if err != nil || s.blocks == 0 {
			return err
		}
		// The planner calls functions in the expressions of the table's indexes, so the owner must plan the query. Their
		// effects stay until the transaction ends, and each later statement is independent of search_path.
		const declare = "SELECT pg_temp.as_owner('DECLARE ram_rows NO SCROLL CURSOR FOR TABLE pg_temp.ram_rows', NULL);"
		if _, err := conn.Exec(ctx, declare+sandboxLimits+sandboxSeal); err != nil {
			return err
		}
		if err := box.checkIntact(ctx); err != nil {
			return err
		}
		return fn(&s)
	})
}

// sizeQuery returns the number of blocks of the table $1. It returns no row unless ram_rows reads that table. The name
// may have passed to a view, whose functions FETCH would run as the superuser.
const sizeQuery = `SELECT pg_relation_size(c.oid) / current_setting('block_size')::int
FROM pg_class c WHERE c.oid = $1 AND c.relkind IN ('r', 'm') AND EXISTS (
  SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
  WHERE r.ev_class = 'pg_temp.ram_rows'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = c.oid)`

// checkIntact returns an error unless as_owner is the only temporary function, and still runs as its owner.
func (s *sandbox) checkIntact(ctx context.Context) error {
	const query = "SELECT count(*) = 1 AND bool_and(prosecdef) FROM pg_proc WHERE pronamespace = pg_my_temp_schema()"
	var isIntact bool
	if err := s.conn.QueryRow(ctx, query, unprepared).Scan(&isIntact); err != nil {
		return err
	}
	if !isIntact {
		return errTampered
	}
	return nil
}

// checkWaiters returns errAwaited if a session waits for a lock on a table that this one reads. The clients of that table
// would otherwise queue behind it until the scan ends.
func (s *sandbox) checkWaiters(ctx context.Context) error {
	const query = `SELECT EXISTS (SELECT FROM pg_locks
		WHERE CASE WHEN locktype = 'relation' AND NOT granted THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END)`
	var isAwaited bool
	if err := s.conn.QueryRow(ctx, query, unprepared).Scan(&isAwaited); err != nil {
		return err
	}
	if isAwaited {
		return errAwaited
	}
	return nil
}

// next returns the next rows. They may be none if done is set afterwards.
func (s *scan) next(ctx context.Context) (batch, error) {
	if err := s.checkWaiters(ctx); err != nil {
		return nil, err
	}
	results, err := s.conn.PgConn().Exec(ctx, fmt.Sprintf("FETCH %d FROM ram_rows", s.batchRows)).ReadAll()
	if err != nil {
		return nil, err
	}
	rows := results[0].Rows
	columns := make(batch, 1+len(s.columns))
	size := 0
	for _, row := range rows {
		for i, value := range row {
			var text *string
			if value != nil {
				text = new(string(value))
			}
			columns[i] = append(columns[i], text)
			size += len(value)
		}
	}
	s.rows += int64(len(rows))
	s.done = len(rows) < s.batchRows
	if s.done {
		return columns, nil
	}
	s.batchRows = max(1, min(2*s.batchRows, maxBatchRows, s.batchRows*maxBatchBytes/size))
	block, _, _ := strings.Cut(strings.TrimPrefix(string(rows[len(rows)-1][0]), "("), ",")
	s.block, err = strconv.ParseInt(block, 10, 64)
	return columns, err
}

// inputsOf returns the part of a batch that an object needs.
func (s *scan) inputsOf(o object, rows batch) batch {
	inputs := batch{rows[0]}
	for _, column := range o.Columns {
		inputs = append(inputs, rows[1+slices.Index(s.columns, column)])
	}
	return inputs
}

// progress returns the fraction of the table that was read, which is above zero.
func (s *scan) progress() float64 {
	if s.done {
		return 1
	}
	return min(1, (float64(s.block)+0.5)/float64(s.blocks))
}
