package take

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// ErrSummaries is returned if a backup failed because WAL summaries are missing or cannot be trusted. A backup without
// Options.Summaries may still succeed.
var ErrSummaries = errors.New("WAL summaries cannot be used")

// Summaries restricts a backup to the blocks that the server's WAL summaries list as changed since the parent's start.
// Only main forks are restricted. The changes of visibility maps are missing from the summaries of PostgreSQL 17.10, and
// those of free space maps are not logged.
type Summaries struct {
	// Covering is called once the backup has started. It returns the summaries of all WAL between the start of the parent
	// and start, or an error if they have a gap or cannot be trusted.
	Covering func(ctx context.Context, timeline pg.Timeline, start pg.LSN) ([]pg.WALSummary, error)
	// Open is used as Sample.Open. A sample of the backup is compared with the server's files before the backup is
	// published.
	Open OpenFunc
}

// summariesError is an ErrSummaries whose message is only the reason. A backup without summaries may still succeed.
type summariesError struct{ error }

func (e summariesError) Unwrap() []error { return []error{ErrSummaries, e.error} }

// SummariesReason returns the reason for an ErrSummaries, without the context of the failed backup. It returns "" for
// any other error.
func SummariesReason(err error) string {
	if found, ok := errors.AsType[summariesError](err); ok {
		return found.Error()
	}
	return ""
}

// changes holds the changes to main forks that WAL summaries record. It needs one bit for each block of a relation, up to
// the last block that has changed. A file number of zero stands for all relations of a database in a tablespace.
type changes map[pg.Relation]*forkChanges

type forkChanges struct {
	// limit is the smallest length in blocks that the fork has had. It is zero if the fork was created or dropped.
	limit  uint32
	blocks []uint64 // a bit for each block that has changed
}

// changesQuery returns the content of a summary for groups of 64 blocks, because a row for each block would be slow.
//
// See https://www.postgresql.org/docs/current/functions-info.html#FUNCTIONS-INFO-WAL-SUMMARY.
const changesQuery = `
SELECT reltablespace, reldatabase, relfilenode, relblocknumber / 64,
	coalesce(bit_or(1::int8 << (relblocknumber % 64)::int) FILTER (WHERE NOT is_limit_block), 0),
	min(relblocknumber) FILTER (WHERE is_limit_block)
FROM pg_wal_summary_contents($1, $2::text::pg_lsn, $3::text::pg_lsn)
WHERE relforknumber = 0 GROUP BY 1, 2, 3, 4`

// readChanges returns the changes between the start of the parent and that of the new backup. It has a session of its own,
// because the backup's session follows the WAL meanwhile.
func (o Options) readChanges(ctx context.Context, start position) (changes, error) {
	summaries, err := o.Summaries.Covering(ctx, start.timeline, start.lsn)
	if err != nil {
		return nil, err
	}
	conn, err := o.Connect(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the WAL summaries: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	found := changes{}
	for _, s := range summaries {
		rows, _ := conn.Query(ctx, changesQuery, int64(s.Timeline), s.Start.String(), s.End.String())
		var (
			r     pg.Relation
			group int
			bits  int64
			limit *uint32
		)
		_, err := pgx.ForEachRow(rows, []any{&r.Tablespace, &r.Database, &r.FileNumber, &group, &bits, &limit}, func() error {
			fork := found.of(r)
			fork.add(group, uint64(bits))
			if limit != nil && o.mistake != ignoreLimitBlocks {
				fork.limit = min(fork.limit, *limit)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("read the WAL summaries: %w", err)
		}
	}
	return found, nil
}

// of returns the entry of a relation, which it creates if necessary.
func (c changes) of(r pg.Relation) *forkChanges {
	if c[r] == nil {
		c[r] = &forkChanges{limit: math.MaxUint32}
	}
	return c[r]
}

// add records that block 64*group+n has changed, for each bit n that is set in bits.
func (f *forkChanges) add(group int, bits uint64) {
	if missing := group + 1 - len(f.blocks); missing > 0 {
		f.blocks = append(f.blocks, make([]uint64, missing)...)
	}
	f.blocks[group] |= bits
}

// unchanged returns the function for blocks.Source.Unchanged, for a file that begins with the given block of a relation's
// main fork. It returns nil if the whole file must be read.
func (c changes) unchanged(r pg.Relation, first uint32) func(block uint32) bool {
	if c[pg.Relation{Tablespace: r.Tablespace, Database: r.Database}] != nil {
		// The database was created or moved. Its files can be copied without a WAL record for each block.
		return nil
	}
	fork := c[r]
	if fork == nil {
		return func(uint32) bool { return true }
	}
	return func(inFile uint32) bool {
		block := first + inFile
		if block >= fork.limit {
			// After a truncation, the relation may have been extended again with pages of zeros, which are not logged.
			return false
		}
		group := int(block / 64)
		return group >= len(fork.blocks) || fork.blocks[group]&(1<<(block%64)) == 0
	}
}
