package instance

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
)

// databaseSize caches the total size of all databases, because computing it requires a stat of every file. The size is
// refreshed after sizeInterval, or earlier if the WAL written since the last refresh exceeds the fraction
// 1/sizeAccuracy of the size.
type databaseSize struct {
	// bytes is zero if the size is unknown.
	bytes pg.Bytes
	// byDatabase maps database names to sizes. The map is replaced, never modified.
	byDatabase map[string]pg.Bytes
	// readAt is the end of WAL when the size was read.
	readAt pg.LSN
	// attempted is the time of the latest attempt. failures counts consecutive failed attempts, normally timeouts.
	attempted time.Time
	failures  int
}

const (
	// The size is NULL for a database without files: it is being dropped, or a crash interrupted the drop.
	sizeQuery = `SELECT datname, coalesce(pg_database_size(oid), 0) FROM pg_database`

	sizeInterval    = time.Minute
	sizeMinInterval = 2 * time.Second // minimum interval between attempts, regardless of WAL volume
	sizeAccuracy    = 20
	// sizeTimeout is the statement timeout of the query. The server may merely be busy, so a failed query is retried
	// with exponential backoff from firstSizeRetry to lastSizeRetry.
	sizeTimeout    = "200ms"
	firstSizeRetry = 10 * time.Second
	lastSizeRetry  = 10 * time.Minute
)

// refresh reads the size if a refresh is due. end is the current end of WAL.
func (s *databaseSize) refresh(ctx context.Context, conn *pgx.Conn, end pg.LSN) {
	outdated := s.readAt.Behind(end) > s.bytes/sizeAccuracy
	pause := sizeInterval
	switch {
	case s.failures > 0:
		pause = backoff.Delay(firstSizeRetry, lastSizeRetry, s.failures-1)
		if outdated {
			// The size cannot be read at present, so report it as unknown rather than keep an inaccurate value.
			s.bytes = 0
			s.byDatabase = nil
		}
	case outdated:
		pause = sizeMinInterval
	}
	if time.Since(s.attempted) < pause {
		return
	}
	s.attempted = time.Now()
	batch := &pgx.Batch{}
	batch.Queue("SET statement_timeout = '" + sizeTimeout + "'")
	var total pg.Bytes
	byDatabase := map[string]pg.Bytes{}
	batch.Queue(sizeQuery).Query(func(rows pgx.Rows) error {
		var name string
		var size int64
		_, err := pgx.ForEachRow(rows, []any{&name, &size}, func() error {
			byDatabase[name] = pg.Bytes(size)
			total += pg.Bytes(size)
			return nil
		})
		return err
	})
	err := conn.SendBatch(ctx, batch).Close()
	_, fromServer := errors.AsType[*pgconn.PgError](err)
	switch {
	case fromServer:
		// Only an error of the server, normally the timeout, extends the pause. A lost connection does not.
		s.failures++
	case err == nil:
		s.bytes = total
		s.byDatabase = byDatabase
		s.readAt = end
		s.failures = 0
	}
	// The probes continue to use this session.
	if !conn.IsClosed() {
		_, _ = conn.Exec(ctx, "SET statement_timeout = 0")
	}
}
