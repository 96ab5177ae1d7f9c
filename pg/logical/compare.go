package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// The source is the side of a migration that serves the applications, and the destination is the side that subscribes
// to it. Link.drain waits until the destination has applied all earlier commits of the source. The barrier is a
// replicated table with one row: while it is locked on the destination, the apply worker stops at the next update of
// that row. The baseline is the stored digest of the schema, against which later changes are detected.
// database.yielding ends a read with errYielded if a statement of the application waits for its locks.

// Comparison is the result of Migration.Compare.
type Comparison struct {
	Tables int
	Rows   int64
	// Differences describes the first objects that differ.
	Differences []string
}

// table is a table or sequence of one side.
type table struct {
	Schema, Name string
	// Kind is "table", "sequence", or "extension" for the table of an extension.
	Kind string
	// Columns are the quoted names, sorted, because their order may differ. Types has their types in that order.
	Columns, Types string
	// Condition is the WHERE clause that selects the rows of an extension's table; it may be empty.
	Condition string
	Size      pg.Bytes
	Published bool
}

func (t table) qualified() string { return ident(t.Schema) + "." + ident(t.Name) }

func (t table) String() string {
	if t.Kind == "sequence" {
		return "sequence " + t.Schema + "." + t.Name
	}
	return "table " + t.Schema + "." + t.Name
}

// tables returns the tables that are compared, and the sequences, sorted by name. It takes no locks.
func (d *database) tables(ctx context.Context, kinds ...string) ([]table, error) {
	return rowsOf[table](ctx, d, `WITH t(oid, kind, condition) AS (
			SELECT oid, 'table', '' FROM `+migratedTables+` t
			UNION ALL SELECT oid, 'sequence', '' FROM `+userRelations+` r WHERE relkind = 'S'
			UNION ALL SELECT oid, 'extension', condition FROM (`+extensionTables+`) e
				WHERE format('extension %I', extname) <> ALL (`+textArray(d.migration.LeaveBehind)+`))
		SELECT nspname::text, c.relname::text, kind, coalesce(columns, ''), coalesce(types, ''), condition,
			(c.relpages::bigint + coalesce(toast.relpages, 0)) * current_setting('block_size')::bigint,
			c.oid IN (`+d.migration.published()+`)
		FROM t JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace
		LEFT JOIN pg_class toast ON toast.oid = c.reltoastrelid,
		LATERAL (SELECT string_agg('"' || replace(attname, '"', '""') || '"', ', ' ORDER BY convert_to(attname, 'UTF8')),
				string_agg(format_type(atttypid, atttypmod), ', ' ORDER BY convert_to(attname, 'UTF8'))
			FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) a(columns, types)
		WHERE kind = ANY (`+textArray(kinds)+`) ORDER BY 1, 2`)
}

// digest summarizes the rows of a table, in any order.
type digest struct {
	Rows int64
	// Sum is that of a 64-bit hash of each row's text.
	Sum string
}

// digests reads the digests of tables. If converts is set, it hashes the text as UTF-8, which is slower.
func (d *database) digests(ctx context.Context, tables []table, converts bool) ([]digest, error) {
	digests := make([]digest, len(tables))
	for i, t := range tables {
		text := "ROW(" + t.Columns + ")::text"
		if converts {
			text = "encode(convert_to(" + text + ", 'UTF8'), 'hex')"
		}
		query := fmt.Sprintf(`SELECT count(*), coalesce(sum(hashtextextended(%s COLLATE "C", 0)), 0)::text FROM ONLY %s %s`,
			text, t.qualified(), t.Condition)
		if err := d.get(ctx, query, &digests[i].Rows, &digests[i].Sum); err != nil {
			return nil, fmt.Errorf("read %s: %w", t, err)
		}
	}
	return digests, nil
}

// compareDigests reads tables on both sides at once. It returns the rows of the equal tables, and the other tables, each
// with a description.
func compareDigests(ctx context.Context, source, destination *database, tables []table) (rows int64, unequal []difference, err error) {
	converts := source.PgConn().ParameterStatus("server_encoding") != destination.PgConn().ParameterStatus("server_encoding")
	var want, have []digest
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		want, err = source.digests(ctx, tables, converts)
		return err
	})
	group.Go(func() (err error) {
		have, err = destination.digests(ctx, tables, converts)
		return err
	})
	if err := group.Wait(); err != nil {
		return 0, nil, err
	}
	for i, t := range tables {
		switch {
		case want[i] == have[i]:
			rows += want[i].Rows
		case want[i].Rows == have[i].Rows:
			unequal = append(unequal, difference{t, fmt.Sprintf("%s has other values on the %s", t, destination.side)})
		default:
			text := fmt.Sprintf("%s has %d rows on the %s, and %d on the %s", t, want[i].Rows, source.side, have[i].Rows, destination.side)
			unequal = append(unequal, difference{t, text})
		}
	}
	return rows, unequal, nil
}

type difference struct {
	table table
	text  string
}

const (
	// Tables up to smallTable are first compared without a lock, in batches of batchTables.
	smallTable  = 8 * pg.MB
	batchTables = 100
	// tableLockTimeout bounds how long writers queue behind a request for a table's lock.
	tableLockTimeout = "50ms"
	// lockRetryTime is how long the comparison tries to lock one table, which fails during a vacuum.
	lockRetryTime     = 5 * time.Minute
	lockRetryInterval = time.Second
)

// comparer holds the sessions of one comparison. Those of the Link stop the subscriber, and the readers hold the
// snapshots.
type comparer struct {
	*Link
	sourceReader, destinationReader *database // nil while not connected
}

// Compare compares the definitions and the digests of all tables while the application writes. Link.Maintain must run
// meanwhile. If acceptSchema is set, the present schema of Migration.Serving becomes its baseline once the comparison
// has passed; otherwise a change is an error. Compare returns an error if it cannot finish.
func (m *Migration) Compare(ctx context.Context, acceptSchema bool) (result Comparison, err error) {
	c := comparer{Link: m.Link()}
	defer c.Close()
	defer c.closeReaders()
	if err := c.connect(ctx); err != nil {
		return result, err
	}
	source, destination := c.sides()
	tables, err := c.compareDefinitions(ctx, acceptSchema, &result)
	if err != nil || len(result.Differences) > 0 {
		return result, err
	}
	m.report("catching up", 0, 0)
	if err := c.drain(ctx, source, destination); err != nil {
		return result, err
	}
	var before string
	digestOfSchema := "SELECT sum(hashtextextended(object, 0) + digest)::text FROM (" + source.fingerprint() + ") f"
	if err := source.get(ctx, digestOfSchema, &before); err != nil {
		return result, err
	}
	if err := c.compareRows(ctx, tables, &result); err != nil || !acceptSchema || len(result.Differences) > 0 {
		return result, err
	}
	// A change during the comparison is not covered by it.
	return result, source.claim(ctx, func() error {
		var after string
		err := source.replaceBaseline(ctx)
		if err == nil {
			err = source.get(ctx, "SELECT sum(hashtextextended(object, 0) + digest)::text FROM "+m.name()+".baseline", &after)
		}
		if err == nil && after != before {
			return fmt.Errorf("the schema has changed again on the %s", source.side)
		}
		return err
	})
}

// compareDefinitions adds the tables and sequences that the two sides do not have in the same form to result. It returns
// the tables of the source.
func (c *comparer) compareDefinitions(ctx context.Context, acceptSchema bool, result *Comparison) ([]table, error) {
	source, destination := c.sides()
	var findings Findings
	var err error
	if acceptSchema {
		// The new schema must meet the requirements that were checked before the copy.
		err = source.inspectObjects(ctx, &findings)
	} else {
		err = source.requireSameSchema(ctx)
	}
	if len(findings.Blockers) > 0 {
		err = errors.New(strings.Join(findings.Blockers, "; "))
	}
	if err != nil {
		return nil, err
	}
	want, err := source.tables(ctx, "table", "sequence", "extension")
	if err != nil {
		return nil, err
	}
	have, err := destination.tables(ctx, "table", "sequence", "extension")
	if err != nil {
		return nil, err
	}
	others := map[string]table{}
	for _, t := range have {
		others[t.qualified()] = t
	}
	var differences []string
	for _, t := range want {
		other, exists := others[t.qualified()]
		delete(others, t.qualified())
		switch {
		case t.Kind == "table" && !t.Published:
			differences = append(differences, fmt.Sprintf("%s is not replicated, because it is newer than the copy", t))
		case !exists:
			differences = append(differences, fmt.Sprintf("%s is missing on the %s", t, destination.side))
		case t.Columns != other.Columns || t.Types != other.Types:
			differences = append(differences, fmt.Sprintf("%s has other columns on the %s", t, destination.side))
		}
	}
	for _, t := range have {
		// A later version of an extension may have further tables.
		if _, isExtra := others[t.qualified()]; isExtra && t.Kind != "extension" {
			differences = append(differences, fmt.Sprintf("%s exists only on the %s", t, destination.side))
		}
	}
	result.Differences = firstOf(differences)
	return slices.DeleteFunc(want, func(t table) bool { return t.Kind == "sequence" }), nil
}

// compareRows adds the result for tables to result.
//
// Equal digests are proof however the snapshots were taken. Unequal ones may only reflect the commits between the two
// snapshots, so they are read again under a lock that excludes such commits. Most tables are thus never locked.
func (c *comparer) compareRows(ctx context.Context, tables []table, result *Comparison) error {
	// small is compared without a lock first, and exact only with one.
	var small, exact []table
	var done, total pg.Bytes
	for _, t := range tables {
		total += t.Size
		if t.Size <= smallTable || t.Kind == "extension" {
			small = append(small, t)
		} else {
			exact = append(exact, t)
		}
	}
	var differences []string
	for batch := range slices.Chunk(small, batchTables) {
		c.migration.report("comparing the tables", done, total)
		rows, unequal, err := c.compareWithRetries(ctx, batch, false)
		if err != nil {
			return err
		}
		result.Rows += rows
		for _, t := range batch {
			done += t.Size
		}
		for _, d := range unequal {
			if d.table.Kind == "extension" { // it is not replicated, and cannot be locked
				differences = append(differences, d.text)
				continue
			}
			done -= d.table.Size
			exact = append(exact, d.table)
		}
	}
	for _, t := range exact {
		c.migration.report("comparing the tables", done, total)
		rows, unequal, err := c.compareWithRetries(ctx, []table{t}, true)
		if err != nil {
			return err
		}
		result.Rows += rows
		done += t.Size
		for _, d := range unequal {
			differences = append(differences, d.text)
		}
	}
	result.Tables = len(tables)
	result.Differences = firstOf(differences)
	return nil
}

// compareWithRetries repeats compareAtBarrier while it gives way to the application. That includes a lock that is not
// granted in time, and a transaction that the server has ended to release one. If locks is set, tables must have one
// element.
func (c *comparer) compareWithRetries(ctx context.Context, tables []table, locks bool) (rows int64, unequal []difference, err error) {
	clock.PollFor(ctx, lockRetryTime, lockRetryInterval, func() bool {
		rows, unequal, err = c.compareAtBarrier(ctx, tables, locks)
		if err == nil {
			return true
		}
		// New sessions are the simplest way to end all transactions.
		c.closeReaders()
		c.Close()
		const idleInTransaction = "25P03"
		return !errors.Is(err, errYielded) && !session.HasCode(err, lockNotAvailable, idleInTransaction)
	})
	if session.HasCode(err, lockNotAvailable) {
		err = fmt.Errorf("%s stayed locked by a long transaction or a vacuum: %w", tables[0], err)
	}
	return rows, unequal, err
}

// compareAtBarrier compares tables in two snapshots, which are taken just before the same commit. If locks is set, no
// other commit that changes the tables lies between the source's snapshot and that commit.
func (c *comparer) compareAtBarrier(ctx context.Context, tables []table, locks bool) (rows int64, unequal []difference, err error) {
	if err := c.connectAll(ctx); err != nil {
		return 0, nil, err
	}
	source, _ := c.sides()
	err = c.takeSnapshots(ctx, tables, locks)
	if err == nil {
		err = source.yielding(ctx, nil, func(ctx context.Context) (err error) {
			rows, unequal, err = compareDigests(ctx, c.sourceReader, c.destinationReader, tables)
			return err
		})
	}
	if err != nil {
		return 0, nil, err
	}
	return rows, unequal, errors.Join(c.sourceReader.run(ctx, "ROLLBACK"), c.destinationReader.run(ctx, "ROLLBACK"))
}

// takeSnapshots leaves each reader in a transaction with a snapshot, as compareAtBarrier describes. After an error, the
// caller must close the sessions to release their locks.
func (c *comparer) takeSnapshots(ctx context.Context, tables []table, locks bool) error {
	source, destination := c.sides()
	barrier := c.migration.name() + ".barrier"
	// No earlier update of the barrier may be under way, because the worker would stop at that one.
	if err := c.drain(ctx, source, destination); err != nil {
		return err
	}
	if err := destination.run(ctx, "BEGIN; LOCK "+barrier+" IN SHARE MODE"); err != nil {
		return err
	}
	// Writers wait from the lock until the commit. If this process is suspended meanwhile, the server ends the wait.
	begin := "BEGIN; SET LOCAL synchronous_commit = local; SET LOCAL idle_in_transaction_session_timeout = '500ms'; " +
		"SET LOCAL lock_timeout = " + literal(tableLockTimeout)
	if locks {
		begin += "; LOCK ONLY " + tables[0].qualified() + " IN SHARE MODE"
	}
	const snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1"
	err := source.run(ctx, begin)
	if err == nil {
		err = c.sourceReader.run(ctx, snapshot)
	}
	if err == nil {
		err = source.run(ctx, "UPDATE "+barrier+" SET id = id; COMMIT")
	}
	if err != nil {
		return err
	}
	// The worker now applies everything up to that commit, and then waits for the lock.
	err = await(ctx, "the "+string(destination.side)+" to catch up", func() (waits bool, err error) {
		var pid int
		err = destination.get(ctx, fmt.Sprintf(`SELECT (%s), EXISTS (SELECT FROM pg_locks WHERE relation = %s::regclass
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
			AND mode = 'RowExclusiveLock' AND NOT granted)`, c.migration.workerQuery(), literal(barrier)), &pid, &waits)
		if err != nil || waits {
			return waits, err
		}
		// observe ends the wait with an error if the worker keeps failing.
		return false, c.workers[destination.side].observe(destination.side, pid)
	})
	if err == nil {
		err = c.destinationReader.run(ctx, snapshot)
	}
	if err != nil {
		return err
	}
	return destination.run(ctx, "ROLLBACK")
}

func (c *comparer) connectAll(ctx context.Context) error {
	err := c.connect(ctx)
	if err != nil || c.sourceReader != nil {
		return err
	}
	source, destination := c.sides()
	if c.sourceReader, err = c.migration.connect(ctx, source.side); err != nil {
		return err
	}
	c.destinationReader, err = c.migration.connect(ctx, destination.side)
	return err
}

func (c *comparer) closeReaders() {
	c.sourceReader.close()
	c.destinationReader.close()
	c.sourceReader, c.destinationReader = nil, nil
}
