package instance

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backoff"
)

// databaseSize is the size of all databases. Reading it costs a look at every file, so it is
// read again only after sizeEvery, or when so much WAL was written that the databases may have grown by
// more than one part in sizeAccuracy.
type databaseSize struct {
	// bytes is zero if the size is not known.
	bytes pg.Bytes
	// each has the size of each database. It is never changed, only replaced.
	each map[string]pg.Bytes
	// readAt is the end of WAL when the size was read.
	readAt pg.LSN
	// attempted is the time of the latest attempt, and failures counts the latest ones that took too long.
	attempted time.Time
	failures  int
}

const (
	// A database without files has the size NULL: it is being dropped, or a crash has interrupted that.
	sizeQuery = `SELECT datname, coalesce(pg_database_size(oid), 0) FROM pg_database`

	sizeEvery    = time.Minute
	sizePause    = 2 * time.Second // between two attempts, however much WAL is written
	sizeAccuracy = 20
	// sizeLimit is the time limit for the query. If it is exceeded, the server may only be busy: the next attempt is after
	// firstSizeRetry, and each further one after twice as long, up to lastSizeRetry.
	sizeLimit      = "200ms"
	firstSizeRetry = 10 * time.Second
	lastSizeRetry  = 10 * time.Minute
)

// refresh reads the size if it is due. end is the end of WAL now.
func (s *databaseSize) refresh(ctx context.Context, conn *pgx.Conn, end pg.LSN) {
	outdated := s.readAt.Behind(end) > s.bytes/sizeAccuracy
	pause := sizeEvery
	switch {
	case s.failures > 0:
		pause = backoff.Delay(firstSizeRetry, lastSizeRetry, s.failures-1)
		if outdated {
			s.bytes, s.each = 0, nil
		}
	case outdated:
		pause = sizePause
	}
	if time.Since(s.attempted) < pause {
		return
	}
	s.attempted = time.Now()
	batch := &pgx.Batch{}
	batch.Queue("SET statement_timeout = '" + sizeLimit + "'")
	var total pg.Bytes
	each := map[string]pg.Bytes{}
	batch.Queue(sizeQuery).Query(func(rows pgx.Rows) error {
		var name string
		var size int64
		_, err := pgx.ForEachRow(rows, []any{&name, &size}, func() error {
			each[name] = pg.Bytes(size)
			total += pg.Bytes(size)
			return nil
		})
		return err
	})
	err := conn.SendBatch(ctx, batch).Close()
	var refusal *pgconn.PgError
	switch {
	case errors.As(err, &refusal):
		s.failures++
	case err == nil:
		s.bytes, s.each, s.readAt, s.failures = total, each, end, 0
	}
	if !conn.IsClosed() {
		_, _ = conn.Exec(ctx, "SET statement_timeout = 0")
	}
}
