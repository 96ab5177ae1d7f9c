package hotset

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// batchBlocks is the number of blocks that one request copies from the page cache, in about a millisecond. Replay
	// may have to wait for its lock and its snapshot.
	batchBlocks = 128
	// batchAttempts limits the attempts at a batch that times out. Each continues where the previous one has stopped.
	batchAttempts = 3
	// minDatabaseSize is the size of a database's buffered blocks, apart from its catalogs, below which it is not filled.
	minDatabaseSize = 1 << 20
	// firstUserNode is the lowest file node that initdb does not assign.
	firstUserNode = 16384

	sqlStateCanceled = "57014" // by statement_timeout
)

// fillSettings make a statement give way to replay. Such errors are expected, so the server does not log them.
const fillSettings = "SET log_min_messages = panic; SET lock_timeout = '5ms'; SET statement_timeout = '100ms'"

// poolQuery takes two kinds of sessions for monitoring: those of members of pg_monitor, and those in the database
// postgres, unless that is among the hot databases $1.
const poolQuery = `
SELECT pg_size_bytes(current_setting('shared_buffers')), buffers_alloc * current_setting('block_size')::int8,
  EXISTS (SELECT FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND NOT starts_with(application_name, 'ramd')
      AND (state <> 'idle' OR state_change > now() - interval '5 minutes')
      AND (datname <> 'postgres' OR datid = ANY ($1::oid[]))
      AND usesysid NOT IN (SELECT member FROM pg_auth_members WHERE roleid = 'pg_monitor'::regrole))
FROM pg_stat_bgwriter`

// Pool describes the shared buffers of a standby.
type Pool struct {
	// Size is shared_buffers.
	Size pg.Bytes
	// Allocated is a counter of the blocks that have entered the pool, each of which may have evicted another.
	Allocated pg.Bytes
	// HasReaders is set if a connected client has been active within five minutes. ramd and monitoring do not count.
	HasReaders bool
}

// Pool returns the state of the shared buffers into which a set is to be loaded, or an error if the query fails.
func (s Server) Pool(ctx context.Context, set Set) (Pool, error) {
	conn, err := s.Connect(ctx, "")
	if err != nil {
		return Pool{}, err
	}
	defer session.Close(conn)
	var p Pool
	err = conn.QueryRow(ctx, poolQuery, set.Databases()).Scan(&p.Size, &p.Allocated, &p.HasReaders)
	return p, err
}

// mainFork matches the segments that Fill loads. The other forks and the shared catalogs are small.
var mainFork = regexp.MustCompile(`^(?:base|pg_tblspc/(\d+)/[^/]+)/(\d+)/(\d+)(?:\.(\d+))?$`)

// parseMainFork is the reverse of segment.path. It returns false if mainFork does not match.
func parseMainFork(path string) (segment, bool) {
	match := mainFork.FindStringSubmatch(path)
	if match == nil {
		return segment{}, false
	}
	number := func(i int) uint32 {
		n, _ := strconv.ParseUint(match[i], 10, 32) // zero for an absent part
		return uint32(n)
	}
	return segment{
		tablespace: cmp.Or(number(1), defaultTablespace), database: number(2), node: number(3), number: int64(number(4)),
	}, true
}

// Databases returns the OIDs of the databases with enough buffered blocks for Fill, the most important one first.
func (s Set) Databases() []uint32 {
	var oids []uint32
	sizes := map[uint32]pg.Bytes{}
	for _, f := range s.Files {
		seg, ok := parseMainFork(f.Path)
		if !ok || seg.node < firstUserNode || sizes[seg.database] >= minDatabaseSize {
			continue
		}
		sizes[seg.database] += pg.Bytes(f.Buffered.count()) * s.BlockSize
		if sizes[seg.database] >= minDatabaseSize {
			oids = append(oids, seg.database)
		}
	}
	return oids
}

// Fill loads the most important capacity bytes of Comparison.Ready into the shared buffers of a standby, in the named
// databases only. It calls pace after each batch, with a Read that has no size, and stops if that returns an error.
//
// It skips what it cannot load at once, such as a locked relation or a database without Extension, and then returns
// the first such error.
func (s Server) Fill(ctx context.Context, ready Set, names []string, capacity pg.Bytes, pace func(Read) error) error {
	oids := ready.Databases()
	if len(oids) == 0 {
		return nil
	}
	databases, err := s.databases(ctx, oids)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	f := filler{Server: s, pace: func(read Read) {
		if err := pace(read); err != nil {
			stop(err)
		}
	}}
	parts := partsByDatabase(ready, capacity)
	var firstErr error
	for _, db := range databases {
		if !slices.Contains(names, db.Name) {
			continue
		}
		err := f.fillDatabase(ctx, db.Name, parts[db.OID])
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil && firstErr == nil {
			firstErr = fmt.Errorf("database %s: %w", db.Name, err)
		}
	}
	return firstErr
}

// part is the first count of a segment's blocks.
type part struct {
	segment
	blocks Bitmap
	count  int
}

// partsByDatabase returns the first capacity bytes of a set's buffered blocks.
func partsByDatabase(set Set, capacity pg.Bytes) map[uint32][]part {
	parts := map[uint32][]part{}
	room := int(capacity / set.BlockSize)
	for _, f := range set.Files {
		seg, ok := parseMainFork(f.Path)
		count := min(f.Buffered.count(), room)
		if !ok || count == 0 {
			continue
		}
		parts[seg.database] = append(parts[seg.database], part{seg, f.Buffered, count})
		room -= count
	}
	return parts
}

// batch is the ranges of blocks for one request. Both ends are inclusive.
type batch struct{ firsts, lasts []int64 }

// batches divides a part into batches, and numbers the blocks within the relation instead of the segment.
func (p part) batches(segmentBlocks int64) iter.Seq[batch] {
	return func(yield func(batch) bool) {
		for blocks := range slices.Chunk(slices.Collect(p.blocks.all())[:p.count], batchBlocks) {
			var b batch
			for i, block := range blocks {
				number := p.number*segmentBlocks + int64(block)
				if i > 0 && block == blocks[i-1]+1 {
					b.lasts[len(b.lasts)-1] = number
					continue
				}
				b.firsts = append(b.firsts, number)
				b.lasts = append(b.lasts, number)
			}
			if !yield(b) {
				return
			}
		}
	}
}

// filler is the state of one call of Server.Fill.
type filler struct {
	Server
	pace func(Read)
}

func (f filler) fillDatabase(ctx context.Context, database string, parts []part) error {
	if len(parts) == 0 {
		return nil
	}
	conn, err := f.Connect(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	var function uint32
	var segmentBlocks int64
	if err := conn.QueryRow(ctx, functionQuery).Scan(&function, &segmentBlocks); err != nil {
		return fmt.Errorf("find the extension %s: %w", Extension, err)
	}
	if _, err := conn.Exec(ctx, fillSettings); err != nil {
		return err
	}
	var firstErr error
	for _, p := range parts {
		for b := range p.batches(segmentBlocks) {
			err := f.fillBatch(ctx, conn, function, p.segment, b)
			if conn.IsClosed() || ctx.Err() != nil {
				return cmp.Or(err, ctx.Err())
			}
			// The relation is locked, or replay has just truncated or dropped it.
			if err != nil {
				firstErr = cmp.Or(firstErr, err)
				break
			}
		}
	}
	return firstErr
}

func (f filler) fillBatch(ctx context.Context, conn *pgx.Conn, function uint32, s segment, b batch) (err error) {
	for range batchAttempts {
		began := time.Now()
		err = loadBatch(ctx, conn, function, s, b)
		f.pace(Read{Took: time.Since(began)})
		if !session.HasCode(err, sqlStateCanceled) {
			break
		}
	}
	return err
}

// loadBatch makes one attempt at a batch. It does nothing if no relation has the file any longer.
func loadBatch(ctx context.Context, conn *pgx.Conn, function uint32, s segment, b batch) error {
	var relation *uint32
	err := conn.QueryRow(ctx, "SELECT pg_filenode_relation($1, $2)::oid", s.tablespace, s.node).Scan(&relation)
	if err != nil || relation == nil {
		return err
	}
	return prewarm(ctx, conn.PgConn(), function, *relation, b)
}
