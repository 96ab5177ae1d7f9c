package logical

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// partSize is the amount of a table, including its TOAST data, that one transaction copies. It bounds the work that an
	// interruption discards, and the time for which a table is locked at once.
	partSize = 16 * pg.MB
	// endOfTable is above every block number.
	endOfTable = math.MaxUint32
	// tidRangeVersion is the first major version that reads a range of blocks without scanning the whole table.
	tidRangeVersion = 14
	// partAttempts limits the attempts at one part whose session ends, as it does when it gives way to the application.
	partAttempts = 3
)

// blockRange is the blocks of a table from first to before next.
type blockRange struct{ first, next int64 }

var allBlocks = blockRange{0, endOfTable}

// inBlocks returns the condition that a row t is in one of some ranges, which are sorted.
func inBlocks(ranges ...blockRange) string {
	var conditions []string
	for i := 0; i < len(ranges); i++ {
		r := ranges[i]
		for ; i+1 < len(ranges) && ranges[i+1].first == r.next; i++ {
			r.next = ranges[i+1].next
		}
		if r == allBlocks {
			return "true"
		}
		conditions = append(conditions, fmt.Sprintf("t.ctid >= '(%d,0)' AND t.ctid < '(%d,0)'", r.first, r.next))
	}
	return "(" + strings.Join(conditions, " OR ") + ")"
}

// missingParts divides the blocks outside the sorted ranges done into parts of up to step blocks. The table has the given
// number of blocks now, and the last part also has all later ones.
func missingParts(done []blockRange, blocks, step int64) (parts []blockRange) {
	var first int64
	for _, r := range append(slices.Clone(done), blockRange{endOfTable, endOfTable}) {
		for first < r.first {
			part := blockRange{first, min(first+step, r.first)}
			if part.next >= blocks {
				part.next = r.first
			}
			parts = append(parts, part)
			first = part.next
		}
		first = r.next
	}
	return parts
}

// tableCopy is the copy of one table. The staging database has exactly those rows in the ranges done that an earlier
// snapshot has shown.
type tableCopy struct {
	relation
	// blocks is the length of the table's main file. size includes its TOAST data.
	blocks int64
	size   pg.Bytes
	// version identifies the file. A row keeps its place in a file, but TRUNCATE, VACUUM FULL and others create a new one.
	version string

	done []blockRange
	// doneVersion and horizon are those of the earlier snapshot. It has shown the work of all transactions before horizon.
	doneVersion string
	horizon     int64
}

// sizeOf estimates the size of a range, for the progress.
func (t *tableCopy) sizeOf(r blockRange) pg.Bytes {
	blocks := min(r.next, t.blocks) - min(r.first, t.blocks)
	return t.size / pg.Bytes(max(t.blocks, 1)) * pg.Bytes(blocks)
}

// loader brings the rows of the staging database up to one snapshot of the origin.
type loader struct {
	*copier
	slot exportedSlot
	// horizon is the oldest transaction that was running at the snapshot, with its epoch.
	horizon int64

	mu          sync.Mutex // guards the rest
	done, total pg.Bytes
	// outdated are the tables that the snapshot no longer shows.
	outdated []string
}

// errOutdatedTable is returned for a table that was truncated, rewritten, altered or dropped after the snapshot. Such
// commands hide the old rows even from an earlier snapshot.
//
// See https://www.postgresql.org/docs/current/mvcc-caveats.html.
var errOutdatedTable = errors.New("the table has changed since the snapshot")

// copyTables copies the rows of the slot's snapshot that the staging database lacks. It returns errNewPass if some tables
// need a later snapshot, after it has copied all others.
func (c *copier) copyTables(ctx context.Context, slot exportedSlot) error {
	l := &loader{copier: c, slot: slot}
	var tables []*tableCopy
	plan := func(ctx context.Context, s *sessions) (err error) {
		tables, err = l.plan(ctx, s)
		return err
	}
	// A session that has given way fails, and its job is repeated.
	giveWay := func() error {
		_, err := c.origin.list(ctx, yieldQuery)
		return err
	}
	err := watching(ctx, giveWay, func(ctx context.Context) error {
		if err := l.runJobs(ctx, []job{{subject: "the tables", work: plan}}); err != nil {
			return err
		}
		return l.load(ctx, tables)
	})
	if err != nil || len(l.outdated) == 0 {
		return err
	}
	slices.Sort(l.outdated)
	names := commas(firstOf(slices.Compact(l.outdated)))
	return markedError{fmt.Errorf("%s was truncated or rewritten before it had been read", names), errNewPass}
}

// plan copies the configuration tables of extensions, which the checks of other tables may read. It returns the other
// tables, smallest first: those are truncated most often, and so are read while the snapshot is fresh.
func (l *loader) plan(ctx context.Context, s *sessions) (tables []*tableCopy, err error) {
	relations, err := s.reader.relations(ctx)
	if err != nil {
		return nil, err
	}
	staged, err := s.writer.relationNames(ctx)
	if err != nil {
		return nil, err
	}
	markConfigurations(relations, staged)
	existing := byName(staged)
	named := map[string]*tableCopy{}
	for _, r := range relations {
		_, exists := existing[r.qualified()]
		if r.isReplicated() {
			tables = append(tables, &tableCopy{relation: r, version: fmt.Sprint(l.slot.server, " ", r.OID, " ", r.Filenode)})
			named[r.qualified()] = tables[len(tables)-1]
		}
		if exists && l.hasConfiguration(r) {
			if err := copyConfiguration(ctx, s.reader, s.writer, r); err != nil {
				return nil, err
			}
		}
	}
	if err := s.reader.get(ctx, "SELECT txid_snapshot_xmin(txid_current_snapshot())", &l.horizon); err != nil {
		return nil, err
	}
	if err := errors.Join(measureTables(ctx, s.reader, tables), readParts(ctx, s.writer, named)); err != nil {
		return nil, err
	}
	slices.SortStableFunc(tables, func(a, b *tableCopy) int { return cmp.Compare(a.size, b.size) })
	return tables, nil
}

// measureTables sets the sizes of tables. It locks each for a moment.
func measureTables(ctx context.Context, reader *database, tables []*tableCopy) error {
	oids := make([]uint32, len(tables))
	for i, t := range tables {
		oids[i] = t.OID
	}
	rows, _ := reader.Query(ctx, `SELECT n, coalesce(pg_relation_size(oid), 0) / current_setting('block_size')::int,
		coalesce(pg_table_size(oid), 0) FROM unnest($1::oid[]) WITH ORDINALITY t(oid, n)`, oids)
	var position, blocks int64
	var size pg.Bytes
	_, err := pgx.ForEachRow(rows, []any{&position, &blocks, &size}, func() error {
		tables[position-1].blocks = blocks
		tables[position-1].size = size
		return nil
	})
	return reader.wrap(err)
}

// readParts sets the work of earlier passes in tables, which are indexed by their qualified names.
func readParts(ctx context.Context, staging *database, tables map[string]*tableCopy) error {
	type part struct {
		Name, Version        string
		First, Next, Horizon int64
	}
	parts, err := rowsOf[part](ctx, staging,
		"SELECT name, version, first, next, horizon FROM "+staging.migration.progressSchema()+".parts ORDER BY first")
	for _, p := range parts {
		if t := tables[p.Name]; t != nil {
			t.done = append(t.done, blockRange{p.First, p.Next})
			t.doneVersion = p.Version
			t.horizon = p.Horizon
		}
	}
	return err
}

// load first brings the work of earlier passes up to the snapshot, and copies the small tables. It then divides the rest
// of the large ones among the sessions.
func (l *loader) load(ctx context.Context, tables []*tableCopy) error {
	var first, second []job
	for _, t := range tables {
		l.total += t.sizeOf(allBlocks)
		// Transaction IDs can be compared only within this distance.
		const maxAge = 1 << 30
		isComparable := t.horizon <= l.horizon && l.horizon-t.horizon <= maxAge
		isRewritten := t.doneVersion != t.version
		isUseless := len(t.done) > 0 && (isRewritten || !isComparable)
		if isUseless {
			if err := l.staging.transaction(ctx, "BEGIN", func() error { return l.staging.clear(ctx, t.relation) }); err != nil {
				return err
			}
			t.done = nil
		}
		parts := missingParts(t.done, t.blocks, l.blocksOfPart(t))
		if len(t.done) > 0 {
			first = append(first, l.jobOf(t, t.done, l.refresh))
		}
		for _, part := range parts {
			copyPart := l.jobOf(t, []blockRange{part}, l.copyPart)
			copyPart.isNew = !isUseless
			if part == allBlocks {
				first = append(first, copyPart)
			} else {
				second = append(second, copyPart)
			}
		}
	}
	l.addProgress(0)
	if err := l.runJobs(ctx, first); err != nil {
		return err
	}
	return l.runJobs(ctx, second)
}

func (l *loader) blocksOfPart(t *tableCopy) int64 {
	if l.origin.major < tidRangeVersion {
		return endOfTable
	}
	return max(t.blocks/int64(t.size/partSize+1)+1, 1)
}

// clear removes the rows of a table in the staging database, and the record of its parts.
func (d *database) clear(ctx context.Context, table relation) error {
	var isReferenced bool
	name := literal(table.qualified())
	err := d.get(ctx, "SELECT EXISTS (SELECT FROM pg_constraint WHERE confrelid = "+name+"::regclass)", &isReferenced)
	if err != nil {
		return err
	}
	command := "TRUNCATE ONLY "
	if isReferenced {
		command = "DELETE FROM ONLY "
	}
	return d.run(ctx, "SET LOCAL session_replication_role = replica", command+table.qualified(),
		"DELETE FROM "+d.migration.progressSchema()+".parts WHERE name = "+name)
}

func (l *loader) addProgress(size pg.Bytes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done += size
	l.report("copying the rows", l.done, l.total)
}

// jobOf returns the job that locks a table, and calls work for some of its blocks if the snapshot still shows them.
func (l *loader) jobOf(t *tableCopy, ranges []blockRange, work func(context.Context, *sessions, *tableCopy, []blockRange) error) job {
	j := job{subject: t.String()}
	for _, r := range ranges {
		j.size += t.sizeOf(r)
	}
	j.work = func(ctx context.Context, s *sessions) error {
		if err := s.reader.run(ctx, "LOCK ONLY "+t.qualified()+" IN ACCESS SHARE MODE"); err != nil {
			return err
		}
		// Unlike the snapshot's pg_class, this function has the present file.
		var filenode uint32
		if err := s.reader.get(ctx, "SELECT coalesce(pg_relation_filenode("+literal(t.qualified())+"), 0)", &filenode); err != nil {
			return err
		}
		if filenode != t.Filenode {
			return errOutdatedTable
		}
		return work(ctx, s, t, ranges)
	}
	return j
}

// copyPart copies the rows in one range, and records it.
func (l *loader) copyPart(ctx context.Context, s *sessions, t *tableCopy, ranges []blockRange) error {
	part := ranges[0]
	// If the response to an earlier commit of this part was lost, the primary key rejects a second one.
	err := s.writer.run(ctx, fmt.Sprintf("INSERT INTO %s.parts VALUES (%s, %d, %d, %s, %d)",
		l.progressSchema(), literal(t.qualified()), part.first, part.next, literal(t.version), l.horizon))
	if err != nil {
		return err
	}
	if part != allBlocks {
		if err := s.reader.run(ctx, "SET LOCAL enable_seqscan = off; SET LOCAL enable_tidscan = on"); err != nil {
			return err
		}
	}
	return copyRows(ctx, s.reader, s.writer, t.relation, "t WHERE "+inBlocks(part))
}

// refresh brings the ranges that an earlier snapshot has filled up to the present one. A row that is visible now, and was
// written before the earlier horizon, was visible then at the same place, and so is kept. The staging database loses all
// other rows, and gets the remaining ones of those ranges.
func (l *loader) refresh(ctx context.Context, s *sessions, t *tableCopy, ranges []blockRange) error {
	// A frozen row from before a wraparound may seem new, which only copies it again.
	isOld := fmt.Sprintf("age(t.xmin) > age('%d'::xid)", uint32(t.horizon))
	var kept, visible, staged int64
	var counting errgroup.Group
	counting.Go(func() error {
		return s.reader.get(ctx, fmt.Sprintf("SELECT count(*) FILTER (WHERE %s), count(*) FROM ONLY %s t WHERE %s",
			isOld, t.qualified(), inBlocks(ranges...)), &kept, &visible)
	})
	counting.Go(func() error { return s.writer.get(ctx, "SELECT count(*) FROM ONLY "+t.qualified(), &staged) })
	if err := counting.Wait(); err != nil {
		return err
	}
	if staged != kept {
		deleted, err := s.keepOnly(ctx, t.relation, inBlocks(ranges...)+" AND "+isOld)
		if err != nil {
			return err
		}
		staged -= deleted
	}
	missing := inBlocks(ranges...) + " AND NOT " + isOld
	if staged != kept {
		// The two sides do not identify the rows alike, for example because their versions print a value differently.
		if err := s.writer.run(ctx, "DELETE FROM ONLY "+t.qualified()); err != nil {
			return err
		}
		missing = inBlocks(ranges...)
	}
	if visible > kept || staged != kept {
		if err := copyRows(ctx, s.reader, s.writer, t.relation, "t WHERE "+missing); err != nil {
			return err
		}
	}
	return s.writer.run(ctx, fmt.Sprintf("UPDATE %s.parts SET horizon = %d WHERE name = %s",
		l.progressSchema(), l.horizon, literal(t.qualified())))
}

// keepOnly deletes the rows of the writer's table other than those that satisfy a condition for the reader, and returns
// their number. Only the keys are transferred, or the hashes of the rows if the table has no key.
func (s *sessions) keepOnly(ctx context.Context, table relation, condition string) (deleted int64, err error) {
	key := columnList("t.", table.Key)
	isSurplus := "NOT EXISTS (SELECT FROM pg_temp.kept k WHERE " +
		table.hasKey(func(_ int, column string) string { return "k." + ident(column) }) + ")"
	if len(table.Key) == 0 {
		hash := digester{relation: table, converts: s.reader.encoding() != s.writer.encoding()}.rowHash()
		key = hash + " AS hash"
		isSurplus = fmt.Sprintf(`t.ctid = ANY (ARRAY(SELECT place
			FROM (SELECT place, hash, row_number() OVER (PARTITION BY hash) AS n
				FROM (SELECT t.ctid, %s FROM ONLY %s t) hashed(place, hash)) numbered
			LEFT JOIN (SELECT hash, count(*) FROM pg_temp.kept GROUP BY 1) k USING (hash) WHERE n > coalesce(count, 0)))`,
			hash, table.qualified())
	}
	keys := "SELECT " + key + " FROM ONLY " + table.qualified() + " t"
	err = s.writer.run(ctx, "SET LOCAL work_mem = '64MB'", "CREATE TEMPORARY TABLE kept ON COMMIT DROP AS "+keys+" WITH NO DATA")
	if err != nil {
		return 0, err
	}
	if err := transferColumns(ctx, s.reader, s.writer, table, keys+" WHERE "+condition, "pg_temp.kept"); err != nil {
		return 0, err
	}
	if err := s.writer.run(ctx, "ANALYZE pg_temp.kept"); err != nil {
		return 0, err
	}
	result, err := s.writer.Exec(ctx, "DELETE FROM ONLY "+table.qualified()+" t WHERE "+isSurplus, pgx.QueryExecModeExec)
	return result.RowsAffected(), s.writer.wrap(err)
}

// job is work on the subject that one pair of transactions does.
type job struct {
	subject string
	work    func(context.Context, *sessions) error
	// size is its share of the progress. isNew is set unless it repeats work of an earlier pass.
	size  pg.Bytes
	isNew bool
}

// sessions are those of one of the loader's goroutines. During a job, reader has a transaction with the snapshot, and
// writer one in the staging database.
type sessions struct {
	reader, writer *database // nil while not connected
}

func (s *sessions) close() {
	s.reader.close()
	s.writer.close()
	*s = sessions{}
}

// runJobs runs jobs in their order, up to copier.jobs at a time.
func (l *loader) runJobs(ctx context.Context, jobs []job) error {
	queue := make(chan job, len(jobs))
	for _, j := range jobs {
		queue <- j
	}
	close(queue)
	group, ctx := errgroup.WithContext(ctx)
	for range min(l.jobs, len(jobs)) {
		group.Go(func() error {
			var s sessions
			defer s.close()
			for j := range queue {
				if err := l.runJob(ctx, &s, j); err != nil {
					return fmt.Errorf("copy %s: %w", j.subject, err)
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// runJob runs a job, again if a session has ended. If its table is outdated, it records that and returns nil.
func (l *loader) runJob(ctx context.Context, s *sessions, j job) error {
	for attempt := 1; ; attempt++ {
		err := l.attemptJob(ctx, s, j)
		if err == nil {
			l.hasAdvanced.CompareAndSwap(false, j.isNew)
			l.addProgress(j.size)
			return nil
		}
		s.close()
		isDropped := session.HasCode(err, undefinedSchema, undefinedTable, undefinedColumn) && l.hasSchemaChanged(ctx)
		if isDropped || errors.Is(err, errOutdatedTable) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.outdated = append(l.outdated, j.subject)
			return nil
		}
		if isRejection(err) || ctx.Err() != nil || attempt == partAttempts {
			return err
		}
	}
}

// hasSchemaChanged reports whether the origin's schema is known to differ from its baseline.
func (l *loader) hasSchemaChanged(ctx context.Context) bool {
	origin, err := l.connect(ctx, OnOrigin)
	if err != nil {
		return false
	}
	defer origin.close()
	changes, _ := origin.schemaChanges(ctx)
	return len(changes) > 0
}

func (l *loader) attemptJob(ctx context.Context, s *sessions, j job) (err error) {
	if s.writer == nil {
		if s.reader, err = l.connect(ctx, OnOrigin); err != nil {
			return err
		}
		if s.writer, err = l.connectCluster(ctx, l.name()); err != nil {
			return err
		}
	}
	// The reader waits for one lock at a time, which delays no other session. The copy is made durable once, at its end.
	read := "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT " + literal(l.slot.snapshot) +
		"; SET LOCAL lock_timeout = 0"
	const write = "BEGIN; SET LOCAL synchronous_commit = off; SET LOCAL session_replication_role = replica; SET LOCAL lock_timeout = 0"
	// The writer commits last, so a job whose reader is lost has no effect.
	return s.writer.transaction(ctx, write, func() error {
		return s.reader.transaction(ctx, read, func() error { return j.work(ctx, s) })
	})
}
